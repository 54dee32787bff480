"""The command `pybernetes images`."""

import argparse

from pybernetes.operations.table import table

from .arguments import Commands, existing


def add_command(commands: Commands) -> None:
    help = "List the images of a cluster that uses the process runtime."
    commands.add_for_cluster("images", _images, help)


def _images(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import images_of

    rows = [
        (name, each.image.id[7:19], f"{each.image.size_bytes / 1e6:.1f} MB")
        for each in images_of(existing(arguments))
        for name in [name for name in each.names if "@" not in name] or each.names or ("-",)
    ]
    print(*table(("NAME", "ID", "SIZE"), sorted(rows)), sep="\n")
    return 0
