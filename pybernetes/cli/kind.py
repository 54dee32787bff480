"""The command `pybernetes kind`, which accepts the command line of kind.

Scripts that were written for kind can thus manage Pybernetes clusters. As with kind, results go to
stdout, messages go to stderr, and errors exit with 1. This module parses the command line, and
`kind_commands` does the work.
"""

import argparse
import sys
from collections.abc import Callable, Sequence
from itertools import islice
from typing import Any, NoReturn

from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterError
from pybernetes.operations import activity
from pybernetes.operations.kind import kind_release, sudo

from . import kind_commands as commands
from .kind_commands import NAME_VARIABLE, Arguments

VALUE_FLAGS = (
    "-n",
    "--name",
    "--kubeconfig",
    "--nodes",
    "--config",
    "--image",
    "--wait",
    "--type",
    "-v",
    "--verbosity",
)
SWITCHES = ("-q", "--quiet", "--internal", "--retain", "-A", "--all", "--all-clusters")


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        self.exit(1, f"ERROR: {message}\n")


class _VersionAction(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, *_: Any, **__: Any) -> NoReturn:
        try:
            print(f"kind version {kind_release.reported()}")
            if kind_release.requested():  # scripts parse stdout
                print(commands.version_line(), file=sys.stderr)
        except ClusterError as error:
            parser.error(str(error))
        parser.exit()


def main(argv: Sequence[str]) -> int:
    """Run one command; return 0 or 1. Raises OSError."""
    arguments = parse(argv or ["--help"])
    try:
        if arguments.command is commands.load_images and sudo.is_needed():
            return commands.load_images_with_sudo(arguments)
        if arguments.command is not commands.print_version and sudo.is_needed():
            return sudo.run(argv)
        if arguments.verbosity:
            commands.warn(arguments, "--verbosity is ignored: `kind export logs` has the details")
        with activity.reporting("" if arguments.quiet else "working"):
            arguments.command(arguments)
    except ClusterError as error:
        print(hints.for_cluster(f"ERROR: {error}", arguments.data_dir), file=sys.stderr)
        return 1
    return 0


def parse(argv: Sequence[str]) -> Arguments:
    """Parse a command line. As in kind, flags may come before, between and after the words.

    argparse needs a subcommand's flags after it, so they are moved there: `-n a get nodes` becomes
    `get nodes -n a`. Go's form of a switch, `--quiet=true`, is translated too.
    """
    words: list[str] = []
    flags: list[str] = []
    after_double_dash: list[str] = []
    unread = iter(argv)
    for word in unread:
        name, _, value = word.partition("=")
        if word == "--":
            after_double_dash = [word, *unread]
        elif not word.startswith("-"):
            words.append(word)
        elif name in SWITCHES and value in ("true", "false"):
            if value == "true":
                flags.append(name)
        else:
            flags.append(word)
            takes_value = any(flag.startswith(word) for flag in VALUE_FLAGS)  # may be abbreviated
            if takes_value:
                flags += islice(unread, 1)
    # A command sets `data_dir` once it knows its cluster, so that messages can name that.
    defaults = Arguments(quiet=False, verbosity=0, data_dir=None)
    return build_parser().parse_args([*words, *flags, *after_double_dash], defaults)


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of all subcommands; docs/cli.md is generated from it."""
    parser = _Parser(prog="pybernetes kind", description="Manage clusters with kind's arguments.")
    parser.add_argument("--version", action=_VersionAction, nargs=0, help="print kind's release")
    _add_global_flags(parser, is_listed=True)
    verbs = parser.add_subparsers(required=True, metavar="COMMAND")
    groups: dict[str, Any] = {}

    def add(words: str, run: Callable[[Arguments], None], help: str, *flags: str) -> Any:
        """Add a command such as "get nodes", with the named shared flags. Return its parser."""
        verb, _, noun = words.partition(" ")
        if noun and verb not in groups:
            group = verbs.add_parser(verb, help=f"Commands that {verb} something.")
            groups[verb] = group.add_subparsers(required=True, metavar="WHAT")
        parent = groups[verb] if noun else verbs
        subparser = parent.add_parser(noun or verb, help=help, description=help)
        subparser.set_defaults(command=run)
        _add_global_flags(subparser)
        _add_shared_flags(subparser, flags)
        return subparser

    _add_commands(add)
    return parser


def _add_commands(add: Callable[..., Any]) -> None:
    """Declare every subcommand, with its own flags."""
    subparser = add(
        "create cluster", commands.create_cluster, "Create a cluster.", "name", "kubeconfig"
    )
    subparser.add_argument(
        "--config", metavar="FILE", help="kind's config file; - for standard input"
    )
    subparser.add_argument(
        "--image", default="", help="node image; its tag chooses the Kubernetes version"
    )
    subparser.add_argument(
        "--retain", action="store_true", help="keep a cluster that fails to start"
    )
    text = "timeout, if longer than 5m; the command always waits until the cluster is ready"
    subparser.add_argument("--wait", default="0", metavar="DURATION", help=text)
    add(
        "delete cluster",
        commands.delete_cluster,
        "Delete a cluster, if it exists.",
        "name",
        "kubeconfig",
    )
    subparser = add(
        "delete clusters", commands.delete_clusters, "Delete several clusters.", "kubeconfig"
    )
    subparser.add_argument("names", nargs="*", metavar="NAME", help="clusters to delete")
    subparser.add_argument("-A", "--all", action="store_true", help="delete all kind clusters")
    add("get clusters", commands.get_clusters, "List the kind clusters.")
    subparser = add("get nodes", commands.get_nodes, "List a cluster's nodes.", "name")
    subparser.add_argument("-A", "--all-clusters", action="store_true", help="of all kind clusters")
    add("get kubeconfig", commands.get_kubeconfig, "Print the kubeconfig.", "name", "internal")
    subparser = add(
        "load docker-image", commands.load_images, "Load local images.", "name", "nodes"
    )
    text = "image from `pybernetes build`, Docker or Podman"
    subparser.add_argument("sources", nargs="+", metavar="IMAGE", help=text)
    subparser = add(
        "load image-archive", commands.load_archives, "Load image archives.", "name", "nodes"
    )
    subparser.add_argument("sources", nargs="+", metavar="ARCHIVE", help="file from `docker save`")
    flags = ("name", "kubeconfig", "internal")
    add("export kubeconfig", commands.export_kubeconfig, "Add a cluster to a kubeconfig.", *flags)
    subparser = add(
        "export logs", commands.export_logs, "Copy service and pod logs to a directory.", "name"
    )
    subparser.add_argument(
        "directory", nargs="?", metavar="DIR", help="default: a temporary directory"
    )
    text = "Check that a release can be emulated; there is no image to build."
    subparser = add("build node-image", commands.build_image, text)
    subparser.add_argument(
        "source", metavar="RELEASE", help="a Kubernetes release, such as v1.36.1"
    )
    subparser.add_argument("--image", required=True, help="its tag must name that release")
    subparser.add_argument(
        "--type", choices=["release"], help="sources and files cannot be emulated"
    )
    add("version", commands.print_version, "Print the requested release of kind, and our version.")


def _add_shared_flags(parser: argparse.ArgumentParser, names: Sequence[str]) -> None:
    """Add the named flags, which several subcommands have."""
    if "name" in names:
        parser.add_argument("-n", "--name", help=f"cluster (default ${NAME_VARIABLE} or kind)")
    if "kubeconfig" in names:
        text = "file to update (default $KUBECONFIG or ~/.kube/config)"
        parser.add_argument("--kubeconfig", default="", metavar="FILE", help=text)
    if "internal" in names:
        parser.add_argument("--internal", action="store_true", help="use the address for pods")
    if "nodes" in names:
        parser.add_argument("--nodes", help="ignored with a warning: all nodes share images")


def _add_global_flags(parser: argparse.ArgumentParser, *, is_listed: bool = False) -> None:
    """Add the flags of every subcommand. They appear in the parser's help only if `is_listed`."""
    flags: dict[tuple[str, str], dict[str, Any]] = {
        ("-q", "--quiet"): {"action": "store_true", "help": "print only warnings and errors"},
        ("-v", "--verbosity"): {"type": int, "metavar": "N", "help": "ignored with a warning"},
    }
    for names, settings in flags.items():
        hidden: dict[str, Any] = {} if is_listed else {"help": argparse.SUPPRESS}
        parser.add_argument(*names, default=argparse.SUPPRESS, **settings | hidden)
