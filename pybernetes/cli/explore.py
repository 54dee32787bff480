"""The command `pybernetes explore`, which tests an operator by injecting faults.

`pybernetes.testbed.explore` does the work, and `pybernetes.testbed` defines its words.
"""

import argparse
import gc
import os
import shlex
import signal
import sys
import traceback
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import fields, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, TextIO

from pybernetes.cluster.settings import RELEASE
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery import releases

from .arguments import Commands, given_values, seconds
from .setting_flags import add_setting

if TYPE_CHECKING:
    from pybernetes.testbed.core.report import Progress, Report

# Nodes are large, so that whether fake pods fit on one does not depend on the machine.
NODE_CPU = "256"
NODE_MEMORY = "1Ti"
BAR_CELLS = 20
PROGRESS_STEPS = 10
"""Without a terminal, progress is printed this many times, and once more for each finding."""
EXIT_NO_FINDINGS = 0
EXIT_FINDINGS = 1
EXIT_CANNOT_EXPLORE = 2
EXIT_INCOMPLETE = 3
_ERASE_LINE = "\r\x1b[K"


def add_command(commands: Commands) -> None:
    help = "Find an operator's bugs: run a scenario once for each single fault."
    parser = commands.add("explore", _explore, help)
    parser.usage = "%(prog)s [OPTIONS] SCENARIO_DIR -- COMMAND..."
    parser.epilog = (
        "Exits with 0 without findings, 1 with findings, 2 if it cannot explore, and 3 if the"
        " report is incomplete: some plans were not tried, or got no verdict."
    )
    add = parser.add_argument
    help = (
        "a kuttl test case, or YAML files that are applied in name order; *.delete.yaml is deleted,"
        " setup/ is installed first"
    )
    add("scenario", metavar="SCENARIO_DIR", help=help)
    add("operator", metavar="COMMAND", nargs="+", help="the operator, after --; it gets KUBECONFIG")
    add("--junit", metavar="FILE", type=Path, help="also write the report as JUnit XML")
    help = "exit with 3 if the report is incomplete, which is also the default"
    add("--fail-incomplete", action="store_true", help=help)
    help = f"Kubernetes version to emulate, {releases.SUPPORTED} or latest"
    help += f" (default {releases.DEFAULT.name})"
    add_setting(add, "kubernetes_version", help)
    help = "feature gates of the API, as NAME=true or NAME=false; can be repeated"
    add_setting(add, "feature_gates", help)
    add("--nodes", metavar="N", type=int, default=1, help="number of nodes (default 1)")
    help = "set a variable for the operator; can be repeated"
    add(
        "--env",
        metavar="NAME=VALUE",
        dest="variables",
        type=_parse_variable,
        action="append",
        help=help,
    )
    _add_engine_options(parser)


def _parse_variable(text: str) -> tuple[str, str]:
    name, equals, value = text.partition("=")
    if not (name and equals):
        raise argparse.ArgumentTypeError(f"{text!r} is not NAME=VALUE")
    return name, value


def _add_engine_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument

    def option(flag: str, metavar: str, help: str, dest: str = "", **settings: Any) -> None:
        """Add a flag for a field of the engine's `Options`.

        If omitted, the field's default applies.
        """
        dest = dest or flag.removeprefix("--").replace("-", "_")
        add(flag, metavar=metavar, help=help, dest=dest, default=argparse.SUPPRESS, **settings)

    def duration(flag: str, dest: str, help: str) -> None:
        option(flag, "SECONDS", help, dest, type=seconds)

    help = "install this kustomization, chart or YAML, and run COMMAND in place of its pod"
    option("--deploy", "PATH", help, type=Path)
    option("--deployment", "NAME[/CONTAINER]", "the operator's, if --deploy has several")
    help = "with --deploy, let the operator reach other hosts; only one copy runs at a time"
    add("--host-network", action="store_true", help=help)
    option("--namespace", "NAME", "namespace of the scenario and the operator (default: default)")
    help = "run the operator as this ServiceAccount (default: that of --deploy, or an admin)"
    option("--service-account", "[NAMESPACE/]NAME", help)
    option("--webhook-service", "NAME", "send the webhooks of this Service to the operator")
    option("--webhook-port", "PORT", "the port of its webhooks, if that is fixed", type=int)
    help = "objects or a field not to compare; * is a wildcard; can be repeated"
    option("--ignore", "KIND[/NAME][:FIELD]", help, action="append")
    help = (
        "any of kill, fail, downtime, lost-response, stale-view, conflict, failed-read, late-watch"
        " (default: all)"
    )
    option("--faults", "KINDS", help, action="extend", type=lambda text: text.split(","))
    help = "run only the plan of this name; * is a wildcard; can be repeated"
    option("--plan", "NAME", help, dest="plans", action="append")
    option("--shard", "N/TOTAL", "run only one part of the plans, such as 2/4")
    duration("--time-limit", "time_limit_s", "stop after this time (default 600)")
    help = "longest time that the operator takes to retry (default 5; 60 for kopf)"
    duration("--retry-delay", "retry_delay_s", help)
    help = "least time without activity that ends a step (default 1; pauses up to 10 are learned)"
    duration("--quiet-time", "quiet_s", help)
    help = "longest time that the operator may take to connect, or for a step (default 60)"
    duration("--settle-timeout", "settle_s", help)
    option("--references", "N", "number of undisturbed runs (default 3)", type=int)
    option("--jobs", "N", "number of runs that work at once (default: two per core)", type=int)


def _explore(arguments: argparse.Namespace) -> int:
    from pybernetes.cluster.watcher import Watcher
    from pybernetes.linux.output_files import require_replaceable
    from pybernetes.testbed import junit
    from pybernetes.testbed.explore.scenario import ExploreError

    scenario_name = arguments.scenario
    junit_file = None  # until the file has been checked, not even an error is written to it
    try:
        if arguments.junit:
            require_replaceable(arguments.junit, "a JUnit report", junit.is_report)
            junit_file = arguments.junit
        # Write a placeholder first: a bad path then fails early, and no older report survives.
        if junit_file:
            junit_file.parent.mkdir(parents=True, exist_ok=True)
            junit_file.write_bytes(junit.of_error(scenario_name, "the exploration was interrupted"))
        with closing(Watcher()):
            report = _run_exploration(arguments)
        print(report.text)
        if junit_file:
            junit_file.write_bytes(junit.of_report(scenario_name, report))
        return exit_code(report)
    except (ValueError, ExploreError, ClusterError) as error:
        message = str(error)
    except Exception as error:  # Python would exit with 1, which means findings
        if isinstance(error, OSError) and error.filename:
            message = f"{error.filename}: {error.strerror}"
        else:
            message = f"internal error\n{traceback.format_exc().rstrip()}"
    print(f"pybernetes: {message}", file=sys.stderr)
    if junit_file:
        with suppress(OSError):  # reported above
            junit_file.write_bytes(junit.of_error(scenario_name, message))
    return EXIT_CANNOT_EXPLORE


def exit_code(report: "Report") -> int:
    """Return the exit code for a report."""
    if report.findings:
        return EXIT_FINDINGS
    return EXIT_NO_FINDINGS if report.is_complete else EXIT_INCOMPLETE


def _run_exploration(arguments: argparse.Namespace) -> "Report":
    import asyncio

    import uvloop

    from pybernetes.cluster.validation import validate
    from pybernetes.component.run import GC_THRESHOLDS
    from pybernetes.testbed import directory
    from pybernetes.testbed.clusters import EMPTY
    from pybernetes.testbed.core.reproduction import literal
    from pybernetes.testbed.explore.engine import explore
    from pybernetes.testbed.explore.scenario import Options
    from pybernetes.transport.event_loop import EventLoop

    # `arguments.words` is the unparsed command line.
    command = _operator_command(arguments.words, arguments.operator)
    scenario = directory.scenario_of(Path(arguments.scenario), is_deployed="deploy" in arguments)
    settings = {name: value for name in RELEASE if (value := getattr(arguments, name))}
    if arguments.nodes != 1:
        settings["nodes"] = arguments.nodes
    cluster_spec = replace(EMPTY, node_cpu=NODE_CPU, node_memory=NODE_MEMORY, **settings)
    validate(cluster_spec)
    # The report has pytest code that reproduces each finding, and that needs the same settings.
    if settings:
        values = ", ".join(f"{name}={literal(value, '')}" for name, value in settings.items())
        marker = f"# needs @pytest.mark.pybernetes({values})"
        scenario = replace(scenario, code=(marker, *scenario.code))
    option_names = [field.name for field in fields(Options) if field.name in arguments]
    options = Options(env=dict(arguments.variables or ()), **given_values(arguments, option_names))

    async def run(display: Display) -> "Report":
        task = asyncio.current_task()
        assert task is not None
        for number in (signal.SIGTERM, signal.SIGHUP):  # clean up as after Ctrl-C
            if signal.getsignal(number) != signal.SIG_IGN:
                task.get_loop().add_signal_handler(number, task.cancel)
        replay = partial(replay_command, arguments.words)
        return await explore(
            scenario, command, options, cluster_spec, on_progress=display.show, replay=replay
        )

    gc.set_threshold(*GC_THRESHOLDS)
    try:
        with Display(sys.stderr) as display:
            return uvloop.run(run(display), loop_factory=EventLoop)
    except asyncio.CancelledError:
        raise KeyboardInterrupt from None


def _operator_command(words: Sequence[str], parsed: Sequence[str]) -> Sequence[str]:
    """Return the words after `--`; argparse would drop a second one, as in `cargo run -- -v`."""
    command = words[words.index("--") + 1 :] if "--" in words else []
    # argparse's result, `parsed`, differs if a stray word came before the `--`.
    if not command or len(command) < len(parsed) or command[0] != parsed[0]:
        raise ValueError("usage: pybernetes explore [OPTIONS] SCENARIO_DIR -- COMMAND...")
    return command


def replay_command(words: Sequence[str], plan: str) -> str:
    """Return the command line of an exploration, but for one plan and without a JUnit file."""
    # This parser consumes the flags to drop, and leaves all other words as unknown.
    dropping_parser = argparse.ArgumentParser(add_help=False)
    separator_index = words.index("--")
    for flag in ("--plan", "--shard", "--junit"):
        dropping_parser.add_argument(flag)
    _, kept_words = dropping_parser.parse_known_args(words[:separator_index])
    return shlex.join(("pybernetes", *kept_words, "--plan", plan, *words[separator_index:]))


class Display:
    """Shows progress as a bar on a terminal, and as a few lines otherwise."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._is_terminal = stream.isatty() and os.environ.get("TERM") != "dumb"
        self._logged_stage: object = None
        self._shown_titles: set[str] = set()

    def show(self, progress: "Progress") -> None:
        """Show the newest state."""
        for title in progress.titles:
            if title not in self._shown_titles:
                self._shown_titles.add(title)
                self._write(f"{_ERASE_LINE if self._is_terminal else ''}Found: {title}\n")
        done = progress.done
        total = progress.total
        text = "Running the scenario without faults"
        if total:
            text = f"{done}/{total} plans, findings: {progress.findings}"
            if progress.waiting:
                text += f", waiting for a retry: {progress.waiting}"
        if self._is_terminal:
            bar = "#" * (BAR_CELLS * done // total if total else 0)
            columns = os.get_terminal_size(self._stream.fileno()).columns or 80
            line = f"[{bar.ljust(BAR_CELLS, '.')}] {text}"
            self._write(_ERASE_LINE + line[: columns - 1])
            return
        # Print a line only when another tenth of the plans is done, or the findings have changed.
        stage = (PROGRESS_STEPS * done // total, progress.findings) if total else ()
        if stage != self._logged_stage:
            self._logged_stage = stage
            self._write(f"{text}\n")

    def _write(self, text: str) -> None:
        print(text, end="", file=self._stream, flush=True)

    def __enter__(self) -> Display:
        return self

    def __exit__(self, *_: object) -> None:
        if self._is_terminal:
            self._write(_ERASE_LINE)
