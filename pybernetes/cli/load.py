"""The command `pybernetes load`."""

import argparse

from pybernetes.operations import activity

from .arguments import Commands, existing


def add_command(commands: Commands) -> None:
    help = "Load local images into the nodes, without a registry."
    add = commands.add_for_cluster("load", _load, help).add_argument
    add(
        "sources",
        nargs="+",
        metavar="IMAGE|ARCHIVE",
        help="Docker or Podman image, `docker save` archive, or OCI layout (directory or tar file)",
    )
    add("--as", dest="tag", default="", metavar="NAME", help="name for the image; not with CRI")


def _load(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import load_image

    spec = existing(arguments)
    for source in arguments.sources:
        activity.doing(f"loading {source}")
        for name in load_image(spec, source, arguments.tag):
            print(f"Loaded {name}")
    return 0
