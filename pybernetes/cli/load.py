"""The command `pybernetes load`."""

import argparse
import sys

from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.linux import IS_LINUX
from pybernetes.operations import activity

from .arguments import Commands, existing_cluster


def add_command(commands: Commands) -> None:
    help = "Load local images into the nodes, without a registry."
    add = commands.add_for_cluster("load", _load, help).add_argument
    add(
        "sources",
        nargs="+",
        metavar="IMAGE|ARCHIVE",
        help="image from `pybernetes build`, Docker or Podman, `docker save` archive, or OCI layout"
        " (directory or tar file)",
    )
    add("--as", dest="tag", default="", metavar="NAME", help="name for the image; not with CRI")


def _load(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images.loading import load_image

    spec = existing_cluster(arguments)
    warn_of_image_store(spec)
    for source in arguments.sources:
        activity.doing(f"loading {source}")
        for name in load_image(spec, source, arguments.tag, report=print_note):
            print(f"Loaded {name}")
    return 0


def print_note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def warn_of_image_store(spec: ClusterSpec) -> None:
    """Print a warning if the cluster's image store cannot keep the owners of files."""
    if not IS_LINUX:
        return
    from pybernetes.cluster import file_systems
    from pybernetes.operations.doctor import pasting

    for problem in file_systems.store_problems(spec):
        warning = hints.for_cluster(f"Warning: {problem.restriction}", spec.data_dir)
        print(pasting.with_program(warning), file=sys.stderr)
