"""The entry point of `pybernetes`: builds the parser, runs a command and reports errors."""

import argparse
import importlib
import io
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pybernetes
from pybernetes.cluster import data_dirs, forks, hints, platforms
from pybernetes.cluster.spec import ClusterError
from pybernetes.linux.descriptors import USUAL_LIMIT, raise_descriptor_limit
from pybernetes.operations import activity

from .arguments import Commands, NotRunningError, data_dir, follow_kubeconfig, running_clusters_hint
from .parser import Parser

GROUPS = {
    "run a cluster": ("up", "down", "list", "env", "kubeconfig", "build", "load", "images", "save"),
    "find problems": ("status", "why", "logs", "console", "doctor", "monitoring"),
    "test applications and operators": ("kind", "envtest", "explore", "node", "chaos"),
    "add and remove machines": ("token", "join", "leave", "remove"),
    "back up and maintain": ("backup", "restore", "recover", "rotate"),
    "run as a service": ("install", "uninstall", "supervise"),
    "other commands": ("completion", "protos", "version"),
}
"""The commands as `--help` lists them.

Each command except `kind` is a module of this package with an `add_command` function.
"""
COMMANDS = tuple(name for names in GROUPS.values() for name in names)
EXAMPLES = (
    "pybernetes up              # start a cluster",
    'eval "$(pybernetes env)"   # point kubectl at it',
    "pybernetes up --help       # show a command's flags",
)
READ_ONLY_COMMANDS = ("status", "why", "doctor", "logs", "console", "env", "kubeconfig", "images")
"""The commands that may default to kubectl's current cluster, because they change nothing."""
LINUX_ONLY_COMMANDS = (
    "load",
    "images",
    "save",
    "monitoring",
    "node",
    "chaos",
    "token",
    "join",
    "leave",
    "remove",
    "build",
    "backup",
    "restore",
    "recover",
    "install",
    "uninstall",
)
"""On other operating systems, these commands work only on a cluster in Docker."""
FIRST_PROGRESS_MESSAGES = {
    **dict.fromkeys(("up", "install", "uninstall"), "starting the cluster"),
    **dict.fromkeys(("save", "backup"), "saving the objects"),
    **dict.fromkeys(("restore", "recover"), "restoring the store"),
    **dict.fromkeys(("join", "leave", "remove"), "changing the cluster's machines"),
    "down": "stopping the pods and services",
    "load": "loading images",
    "images": "going through the image store",
    "rotate": "rotating the keys",
}
"""The first progress message of each command that may take long."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Return 0 on success, 1 on failure and 2 on a usage error."""
    words = _command_line(argv)
    arguments = argparse.Namespace()
    try:
        _open_standard_streams()
        if words[0] == "kind":  # kind has its own parser
            arguments = argparse.Namespace(command=_run_kind, rest=words[1:])
        elif (flag := words[0].partition("=")[0]) in ("--name", "--data-dir"):
            _root_parser().error(f"{flag} must follow the command")
        else:
            build_parser(_commands_for(words)).parse_args(words, arguments)
        if "operator" in arguments:  # `explore` takes the words after -- as they are
            arguments.words = words
        # A command that supports --yes asks for confirmation unless the flag is given. Progress
        # messages would get in the way of that prompt.
        may_prompt = not getattr(arguments, "yes", True)
        with activity.reporting("" if may_prompt else FIRST_PROGRESS_MESSAGES.get(words[0], "")):
            code = _run(words, arguments)
        sys.stdout.flush()
        return code
    except (ClusterError, UnicodeError) as error:
        message = str(error)
        with suppress(ClusterError):  # `data_dir` raises it if --name is invalid
            if "data_dir" in arguments:
                message = hints.for_cluster(message, data_dir(arguments))
        if isinstance(error, NotRunningError):
            message += running_clusters_hint(arguments, words)
        print(f"pybernetes: {message}", file=sys.stderr)
        return 1
    except BrokenPipeError:  # as in `pybernetes list | head -1`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except BlockingIOError:  # EAGAIN: the limit on processes is reached
        print(f"pybernetes: {forks.TOO_MANY}", file=sys.stderr)
        return 1
    except OSError as error:  # e.g. a full disk or another user's directory
        where = error.filename or (data_dir(arguments) if "data_dir" in arguments else "")
        print(f"pybernetes: {where}: {error.strerror or error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        if words[0] != "logs":  # Ctrl-C is the normal end of --follow
            print("pybernetes: interrupted", file=sys.stderr)
        return 130


def _command_line(argv: Sequence[str] | None) -> Sequence[str]:
    """Return the words to parse, of which there is at least one. Shell completion exits here."""
    words = sys.argv[1:] if argv is None else argv
    is_called_as_kind = argv is None and Path(sys.argv[0]).name.partition("-")[0] == "kind"
    if is_called_as_kind:  # through a symlink
        words = ["kind", *words]
    if words and words[0] in ("build", "buildx"):  # a Makefile may take us for Docker
        from .docker_flags import translate

        words = translate(words)
    if not words and "_ARGCOMPLETE" in os.environ:  # the user has pressed Tab
        from .completion import complete

        finished_words = os.environ.get("COMP_LINE", "").split(" ")[1:-1]
        complete(build_parser(_commands_for(finished_words)))
    if not words or words[0] == "help":
        words = [*words[1:], "--help"]
    return words


def _commands_for(words: Sequence[str]) -> Sequence[str]:
    """Return the commands to import: only the one that the user named, or else all."""
    return words[:1] if words and words[0] in COMMANDS else COMMANDS


def _run(words: Sequence[str], arguments: argparse.Namespace) -> int:
    """Run a parsed command, on this host or in the container of a cluster in Docker."""
    is_in_docker = getattr(arguments, "in_docker", False)
    with suppress(ClusterError):  # the command reports an invalid directory, if it needs one
        if _may_follow_kubeconfig(words[0], arguments) and follow_kubeconfig(arguments):
            flag = hints.flag_for(data_dir(arguments))
            print(f"Using kubectl's current cluster: {flag}", file=sys.stderr)
        if "data_dir" in arguments and data_dirs.is_in_docker(data_dir(arguments)):
            is_in_docker = True
    if is_in_docker:
        from . import in_docker

        return in_docker.run(words, arguments)
    if words[0] in LINUX_ONLY_COMMANDS or (words[0] == "kind" and "create" in words):
        platforms.require_linux(f"`pybernetes {words[0]}`")
    raise_descriptor_limit(USUAL_LIMIT)
    return int(arguments.command(arguments))


def _may_follow_kubeconfig(command: str, arguments: argparse.Namespace) -> bool:
    """Return whether a command may use kubectl's current cluster instead of the default one."""
    if command == "doctor":
        # `follow_kubeconfig` imports third-party packages. If those are broken, it is skipped, so
        # that `doctor` can report them. In that case, the first check is an error.
        from pybernetes.operations.doctor import checks, packages

        return packages.checks()[0].status != checks.ERROR
    removes_images = getattr(arguments, "removes", False)
    return command in READ_ONLY_COMMANDS and not removes_images


def _open_standard_streams() -> None:
    """Replace closed standard streams with /dev/null, so that no socket gets their descriptors."""
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), "w", closefd=False))
    if isinstance(sys.stdout, io.TextIOWrapper):  # a pipe or a file gets each line at once too
        sys.stdout.reconfigure(line_buffering=True)


class _VersionAction(argparse.Action):
    """Looks up the version only if --version is given."""

    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> None:
        print(f"pybernetes {pybernetes.__version__}")
        parser.exit()


def build_parser(names: Sequence[str] = COMMANDS) -> Parser:
    """Return a parser for these commands, importing no others. docs/cli.md is generated from it."""
    parser = _root_parser()
    commands = Commands(parser, required=False)  # so that a mistyped flag is reported first
    parser.set_defaults(command=lambda _: parser.error("a command is required"))
    has_all_commands = names == COMMANDS
    for name in names:
        if name != "kind":
            importlib.import_module(f".{name}", __package__).add_command(commands)
        elif has_all_commands:  # its module is slow to import
            commands.add(name, _run_kind, "Manage clusters with kind's arguments.")
        else:  # for completion
            from . import kind

            commands.add(name, _run_kind, "", parents=[kind.build_parser()], add_help=False)
    if has_all_commands:
        # `--help` shows a second parser, which exists only to list the commands in groups.
        parser.overview = _root_parser()
        parser.examples = EXAMPLES
        for title, members in GROUPS.items():
            group = parser.overview.add_argument_group(title)
            for name in members:
                group.add_argument(name, help=commands.summaries[name])
    return parser


def _root_parser() -> Parser:
    description = "Run Kubernetes clusters on this machine."
    parser = Parser("pybernetes", "%(prog)s COMMAND [FLAGS]", description)
    help = "print the version"
    parser.add_argument(
        "--version", action=_VersionAction, nargs=0, default=argparse.SUPPRESS, help=help
    )
    return parser


def _run_kind(arguments: argparse.Namespace) -> int:
    from . import kind

    return kind.main(arguments.rest)
