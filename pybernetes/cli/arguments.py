"""Shared code of the commands: registration, flag types and cluster selection.

`--help` imports every command's module, so commands import their slow dependencies on demand.
"""

import argparse
import os
import shlex
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from pybernetes.cluster import data_dirs, hints, run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.rpc.transports import requested_pair

from .parser import Parser

UP_TIMEOUT_S = 120
UP_TIMEOUT_MAX_S = 10**9
POD_KINDS = ("pod", "pods", "po")

Add = Callable[..., argparse.Action]
"""The `add_argument` of a parser or of a group of flags."""
Run = Callable[[argparse.Namespace], int]
"""Runs a command, and returns the exit code. Raises ClusterError."""


class NotRunningError(ClusterError):
    """The selected cluster is missing or down, so the user may have meant another."""


class Commands:
    """The subcommands of a parser."""

    def __init__(self, parser: Parser, *, required: bool = True) -> None:
        self._parsers = parser.add_subparsers(
            required=required, metavar="COMMAND", prog=parser.prog
        )
        self.summaries: dict[str, str] = {}
        """The first sentence of each command's help."""

    def add(self, name: str, run: Run, help: str, **settings: Any) -> Parser:
        """Add a command; return its parser."""
        self.summaries[name] = help.partition(". ")[0].removesuffix(".")
        parser = self._parsers.add_parser(name, help=help, description=help, **settings)
        parser.set_defaults(command=run)
        return parser

    def add_for_cluster(self, name: str, run: Run, help: str, *, is_nested: bool = False) -> Parser:
        """Add a command that selects a cluster with --name or --data-dir.

        Set `is_nested` if the parent command has these flags too. They then get no default here,
        which would overwrite the values that the parent has parsed.
        """
        parser = self.add(name, run, help)
        default = argparse.SUPPRESS if is_nested else None
        selection = parser.add_mutually_exclusive_group()
        selection.add_argument("--name", default=default, help='cluster name (default "default")')
        selection.add_argument(
            "--data-dir",
            default=default,
            metavar="DIR",
            help="cluster data directory (default $PYBERNETES_DATA_DIR or ~/.pybernetes)",
        )
        return parser


class CommaSeparated(argparse.Action):
    """Joins the values of a repeated flag."""

    def __call__(
        self, parser: object, arguments: object, value: object, flag: object = None
    ) -> None:
        previous = getattr(arguments, self.dest)
        setattr(arguments, self.dest, f"{previous},{value}" if previous else value)


def add_timeout(parser: argparse.ArgumentParser) -> None:
    """Add the flag --timeout of a command that starts a cluster."""
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=UP_TIMEOUT_S,
        metavar="SECONDS",
        help=f"how long to wait until the cluster is ready (default {UP_TIMEOUT_S})",
    )


def seconds(text: str) -> float:
    """Parse a flag that is a number of seconds."""
    with suppress(ValueError):
        if float(text) >= 0:
            return min(float(text), UP_TIMEOUT_MAX_S)
    raise argparse.ArgumentTypeError(f"must be a number of seconds, 0 or more: {text!r}")


def given_values(arguments: argparse.Namespace, names: Iterable[str]) -> dict[str, Any]:
    """Return the value of each argument in `names` that the user has given, by name."""
    values = {name: getattr(arguments, name) for name in names}
    return {name: value for name, value in values.items() if value is not None}


def absolute_path(text: str) -> str:
    """Parse a flag that names a file; empty stays empty."""
    return str(data_dirs.resolve(text)) if text else ""


def cluster_name(arguments: argparse.Namespace) -> str:
    """Return --name as the spec stores it: empty for the default cluster, and with --data-dir."""
    if arguments.name == data_dirs.DEFAULT:
        return ""
    return arguments.name or ""


def data_dir(arguments: argparse.Namespace) -> Path:
    """Return the data directory that --name or --data-dir selects."""
    if arguments.data_dir is not None:
        return data_dirs.resolve(arguments.data_dir)
    return data_dirs.directory_of(arguments.name or data_dirs.DEFAULT)


def follow_kubeconfig(arguments: argparse.Namespace) -> bool:
    """Select the cluster of kubectl's current context, and return whether that was done.

    This happens only if that cluster is local, no flag selects one, and the default cluster is not
    running. If both clusters exist and are stopped, the default cluster stays selected.
    """
    flags = ("name", "data_dir", "kubeconfig", "context")
    is_selected_by_flag = any(getattr(arguments, flag, "") for flag in flags)
    if is_selected_by_flag or _is_running(data_dirs.home()):
        return False
    from pybernetes.cluster import current

    spec = current.of_kubeconfig()
    # If $PYBERNETES_DATA_DIR is set, a cluster outside that directory is out of scope.
    if spec is None or not data_dirs.is_in_scope(spec.data_dir):
        return False
    if data_dirs.has_cluster(data_dirs.home()) and not _is_running(spec.data_dir):
        return False
    arguments.data_dir = str(spec.data_dir)
    arguments.follows_kubeconfig = True  # tells `has_selection` that the user gave no --data-dir
    return True


def _is_running(directory: Path) -> bool:
    if run_dir.supervisor_pid(directory / "run") is not None or run_dir.running_pids(
        directory / "run"
    ):
        return True
    if not data_dirs.is_in_docker(directory):
        return False
    from pybernetes.operations.in_docker import container

    return container.of(directory).is_running()


def existing_cluster(arguments: argparse.Namespace) -> ClusterSpec:
    """Return the selected cluster. Raises ClusterError."""
    directory = data_dir(arguments)
    spec = data_dirs.cluster_in(directory)
    if spec is None:
        raise NotRunningError(
            f"there is no cluster in {directory}; create one with `pybernetes up`"
            + sudo_hint(arguments)
        )
    try:
        requested_pair()  # validates the variable that selects the gRPC implementation
    except ValueError as error:
        raise ClusterError(str(error)) from error
    return spec


def has_selection(arguments: argparse.Namespace) -> bool:
    """Return whether the command line has --name or --data-dir."""
    has_value = bool(arguments.name or arguments.data_dir)
    return has_value and not getattr(arguments, "follows_kubeconfig", False)


def selected_or_none(arguments: argparse.Namespace) -> ClusterSpec | None:
    """Like `existing_cluster`, but return None if no flag selects one and there is no default."""
    if has_selection(arguments) or data_dirs.has_cluster(data_dir(arguments)):
        return existing_cluster(arguments)
    return None


def running_clusters_hint(arguments: argparse.Namespace, words: Sequence[str]) -> str:
    """Return a hint that repeats the command `words` for each running cluster of the user.

    The hint is empty if no cluster runs, or if the user has chosen a directory.
    """
    if arguments.data_dir is not None:
        return ""
    commands = hints.for_running_clusters(shlex.join(without_selection(words)))
    return "\n  ".join(("\nFor a cluster that is running:", *commands)) if commands else ""


def without_selection(words: Sequence[str]) -> list[str]:
    """Return a command without --name and --data-dir."""
    parser = argparse.ArgumentParser(add_help=False)
    for flag in ("--name", "--data-dir"):
        parser.add_argument(flag)
    _, other_words = parser.parse_known_args(words)
    return other_words


def sudo_hint(arguments: argparse.Namespace) -> str:
    """Return a hint to use sudo if another user's cluster is running, or an empty string."""
    if arguments.data_dir is not None:
        return ""
    for directory in sorted(run_dir.supervised()):
        try:
            os.path.getsize(directory / "cluster.json")  # only tests whether we have access
        except PermissionError:
            return f"\nAnother user's cluster runs in {directory}. To manage that one, use sudo."
        except OSError:  # the cluster has just stopped, or runs in a container
            continue
    return ""


def running_control_plane(arguments: argparse.Namespace) -> ClusterSpec:
    """Return the selected cluster. Raises ClusterError if it is down, or on a worker."""
    require_control_plane(existing_cluster(arguments))
    return running_cluster(arguments)


def require_control_plane(spec: ClusterSpec) -> ClusterSpec:
    """Return the spec. Raises ClusterError on a worker, which has no admin credentials."""
    if spec.worker:
        raise ClusterError(f"{spec.machine} is a worker; run this on a control-plane machine")
    return spec


def running_cluster(arguments: argparse.Namespace) -> ClusterSpec:
    """Return the selected cluster if its supervisor or any service runs. Raises ClusterError."""
    spec = existing_cluster(arguments)
    if run_dir.supervisor_pid(spec.run) is None and not run_dir.running_pids(spec.run):
        raise NotRunningError(
            f"{spec.data_dir}: this cluster is down; start it with `pybernetes up`"
        )
    return spec


def require_multi_machine(spec: ClusterSpec) -> ClusterSpec:
    """Return the spec. Raises ClusterError for a single-machine cluster."""
    if not spec.machine:
        raise ClusterError(
            "this is a single-machine cluster; to let machines join, run `pybernetes down`, then"
            " `pybernetes up --multi-machine`"
        )
    return spec


def run_async[T](work: Awaitable[T]) -> T:
    """Run API calls in an event loop. Raises ClusterError for API and kubeconfig errors."""
    import asyncio

    from pybernetes.client import KubeconfigError
    from pybernetes.machinery.errors import ApiError

    async def main() -> T:
        return await work

    try:
        return asyncio.run(main())
    except ApiError as error:
        raise ClusterError(error.message) from error
    except KubeconfigError as error:
        raise ClusterError(f"{error}; `pybernetes kubeconfig` prints a new one") from error
