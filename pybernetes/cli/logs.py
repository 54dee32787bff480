"""The command `pybernetes logs`."""

import argparse
import re
import select
import sys
import time
from contextlib import closing
from datetime import datetime
from pathlib import Path

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.inspection import logs

from .arguments import Commands, existing_cluster

POLL_S = 0.1
_CONTROL_CHARACTER = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")
"""Matches the control characters, except tab and newline."""
_LOGFMT_PREFIX = re.compile(
    r"timestamp=\S+ level=(\w+) (?:program=\S+ )?component=(\S+)"
    r' event=(?:"((?:[^"\\]|\\.)*)"|(\S+))'
)
"""Matches the start of a log line, such as `timestamp=... level=info component=dns event="a b"`.

The four groups are the level, the component, the event if it is quoted, and the event if it is not.
"""


def add_command(commands: Commands) -> None:
    parser = commands.add_for_cluster("logs", _logs, "Print the logs of a cluster's services.")
    parser.epilog = (
        "A terminal gets short lines in local time; a pipe gets logfmt, as it is stored."
    )
    add = parser.add_argument
    help = "such as apiserver, supervisor, node-1, or node for all nodes (default: all services)"
    add("service", nargs="?", default="", metavar="SERVICE", help=help)
    add("-f", "--follow", action="store_true", help="keep printing new lines")
    add(
        "--tail",
        type=_parse_line_count,
        metavar="N",
        help="start with the last N lines of each service",
    )


def _parse_line_count(text: str) -> int:
    if not (text.isascii() and text.isdigit()):
        raise argparse.ArgumentTypeError(f"must be a number of lines, 0 or more: {text!r}")
    return min(int(text), sys.maxsize)


def _logs(arguments: argparse.Namespace) -> int:
    show(
        existing_cluster(arguments).logs, arguments.service, arguments.tail, follow=arguments.follow
    )
    return 0


def show(directory: Path, service: str, tail: int | None, *, follow: bool) -> None:
    """Print the logs of the matching services. Raises ClusterError.

    Each line starts with its service's name, unless that is exactly the `service` asked for.
    """
    if not (all_names := logs.services(directory)):
        raise ClusterError(f"there are no logs in {directory}")
    if not (names := logs.services(directory, service)):
        raise ClusterError(
            f"there is no service {service!r}; choose from {', '.join(all_names)}. For a pod, use"
            " `kubectl logs`"
        )
    width = max(map(len, names))
    is_terminal = sys.stdout.isatty()
    with closing(logs.batches(directory, service, tail, follow=follow)) as batches:
        for lines in batches:
            for line in lines:
                text = line.text.decode(errors="backslashreplace").removesuffix("\n")
                # Show control characters as escapes, such as \x1b.
                text = _CONTROL_CHARACTER.sub(lambda match: repr(match[0])[1:-1], text)
                text = _format_for_terminal(text, line.time) if is_terminal else text
                print(text if line.service == service else f"{line.service:<{width}}  {text}")
            if not follow:
                return
            pause()


def _format_for_terminal(text: str, timestamp: str) -> str:
    """Return a logfmt line in its short form, with the local time. Other lines are unchanged."""
    if (prefix := _LOGFMT_PREFIX.match(text)) is None:
        return text
    level, component, quoted_event, bare_event = prefix.groups()
    event = quoted_event or bare_event
    local_time = datetime.fromisoformat(timestamp).astimezone()
    level_prefix = "" if level == "info" else f"{level.upper()} "
    return f"{local_time:%m-%d %H:%M:%S} {level_prefix}{component}: {event}{text[prefix.end() :]}"


def pause() -> None:
    """Sleep until the next poll for new lines.

    Raises BrokenPipeError if nobody reads the output any more, as after `| grep -m1 TEXT`.
    """
    sys.stdout.flush()
    time.sleep(POLL_S)
    poll = select.poll()
    poll.register(sys.stdout, select.POLLOUT)
    if any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0)):
        raise BrokenPipeError
