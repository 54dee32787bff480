"""The entry point of `pybernetes`: builds the parser, runs a command and reports errors."""

import argparse
import importlib
import os
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pybernetes
from pybernetes.cluster import data_dirs, forks, hints
from pybernetes.cluster.spec import ClusterError

from .arguments import Commands, NotRunningError, data_dir, own_clusters

COMMANDS = (
    *("up", "down", "backup", "restore", "recover", "rotate", "load", "images", "status", "why"),
    *("doctor", "console", "chaos", "explore", "monitoring", "list", "kubeconfig", "token", "join"),
    *("leave", "remove", "env", "envtest", "protos", "install", "uninstall", "supervise"),
)
"""The commands in `--help` order.

Each is a module of this package with an `add_command` function.
"""
READ_ONLY = ("status", "why", "doctor", "logs", "console", "env", "kubeconfig", "images")
"""The commands that may take their cluster from the kubeconfig. All others never guess."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command. Return 0 on success, 1 on failure and 2 on a usage error."""
    words = sys.argv[1:] if argv is None else argv
    # invoked through a symlink
    if argv is None and Path(sys.argv[0]).name.partition("-")[0] == "kind":
        words = ["kind", *words]
    arguments = argparse.Namespace()
    try:
        _open_standard_streams()
        if words and words[0] == "kind":  # kind has its own parser
            arguments = argparse.Namespace(command=_kind, rest=words[1:])
        else:
            names = words[:1] if words and words[0] in COMMANDS else COMMANDS
            build_parser(names).parse_args(words or ["--help"], arguments)
        if "operator" in arguments:  # `explore` takes the words after -- as they are
            arguments.words = words
        code = _run(words, arguments)
        sys.stdout.flush()
        return code
    except (ClusterError, UnicodeError) as error:
        message = str(error)
        with suppress(ClusterError):  # the error is an invalid --name
            if "data_dir" in arguments:
                message = hints.for_cluster(message, data_dir(arguments))
        if isinstance(error, NotRunningError):
            message += own_clusters(arguments, words)
        print(f"pybernetes: {message}", file=sys.stderr)
        return 1
    except BrokenPipeError:  # as in `pybernetes list | head -1`
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return 1
    except BlockingIOError:
        print(f"pybernetes: {forks.TOO_MANY}", file=sys.stderr)
        return 1
    except OSError as error:  # e.g. a full disk or another user's directory
        where = error.filename or (data_dir(arguments) if "data_dir" in arguments else "")
        print(f"pybernetes: {where}: {error.strerror or error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("pybernetes: interrupted", file=sys.stderr)
        return 130


def _run(words: Sequence[str], arguments: argparse.Namespace) -> int:
    is_in_docker = getattr(arguments, "in_docker", False)
    with suppress(ClusterError):  # the command reports an invalid directory, if it needs one
        if words[0] in READ_ONLY:
            _follow_kubeconfig(words[0], arguments)
        is_in_docker |= "data_dir" in arguments and data_dirs.is_in_docker(data_dir(arguments))
    if is_in_docker:
        from . import in_docker

        return in_docker.run(words, arguments)
    is_start = words[0] in ("up", "restore", "join") or (words[0] == "kind" and "create" in words)
    if is_start and sys.platform != "linux":
        raise ClusterError(
            f"a cluster needs Linux, and this is {sys.platform}; run one in Docker with"
            " `pybernetes up --in-docker`"
        )
    return int(arguments.command(arguments))


def _follow_kubeconfig(command: str, arguments: argparse.Namespace) -> None:
    """Select kubectl's cluster if it is local, no flag selects one, and there is no default."""
    if any(getattr(arguments, each, "") for each in ("name", "data_dir", "kubeconfig", "context")):
        return
    if data_dirs.exists(data_dirs.home()):
        return
    if command == "doctor":  # it must report the broken packages that `current` cannot import
        from pybernetes.operations.doctor import checks, packages

        if packages.checks()[0].status == checks.ERROR:
            return
    from pybernetes.cluster import current

    spec = current.of_kubeconfig()
    if spec and data_dirs.is_in_scope(spec.data_dir):
        arguments.data_dir = str(spec.data_dir)
        print(f"Using kubectl's current cluster: {hints.flag_for(spec.data_dir)}", file=sys.stderr)


def _open_standard_streams() -> None:
    """Replace closed standard streams with /dev/null, so that no socket gets their descriptors."""
    for name in ("stdin", "stdout", "stderr"):
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), "w", closefd=False))


class _Version(argparse._VersionAction):
    """Looks up the version only if --version is given."""

    def __call__(self, *arguments: Any, **options: Any) -> None:
        self.version = f"pybernetes {pybernetes.__version__}"
        super().__call__(*arguments, **options)


def build_parser(names: Sequence[str] = COMMANDS) -> argparse.ArgumentParser:
    """Return a parser for these commands, importing no others. docs/cli.md is generated from it."""
    parser = argparse.ArgumentParser(
        prog="pybernetes", description="Run Kubernetes clusters on this machine."
    )
    parser.add_argument("--version", action=_Version)
    commands = Commands(parser)
    for name in names:
        importlib.import_module(f".{name}", __package__).add_command(commands)
    commands.add("kind", _kind, "Manage clusters with kind's arguments.")
    return parser


def _kind(arguments: argparse.Namespace) -> int:
    from . import kind

    return kind.main(arguments.rest)
