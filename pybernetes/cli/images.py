"""The command `pybernetes images`."""

import argparse
import sys

from pybernetes.cluster import data_dirs
from pybernetes.operations.table import table

from .arguments import Commands, data_dir, existing


def add_command(commands: Commands) -> None:
    help = "List or remove the images of a cluster that uses the process runtime."
    steps = Commands(commands.add_for_cluster("images", _images, help), required=False)
    help = "Remove images from a cluster. Running containers are not affected."
    remove = steps.add_for_cluster("remove", _remove, help, is_nested=True)
    remove.add_argument("images", nargs="+", metavar="NAME|ID", help="an ID stands for all names")
    help = "Free the build cache, and the layers of no cluster. This needs no cluster."
    prune = steps.add_for_cluster("prune", _prune, help, is_nested=True)
    help = "first remove the cluster's images that no running container uses, even loaded ones"
    prune.add_argument("--all", action="store_true", help=help)
    for parser in (remove, prune):
        parser.set_defaults(removes=True)


def _images(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import images_of, space_of

    spec = existing(arguments)
    rows = [
        (name, each.image.id[7:19], _size(each.image.size_bytes))
        for each in images_of(spec)
        for name in [name for name in each.names if "@" not in name] or each.names or ("-",)
    ]
    print(*table(("NAME", "ID", "SIZE"), sorted(rows)), sep="\n", flush=True)
    space = space_of(spec)
    print(
        f"{_size(space.total_bytes)} in {space.directory}: {_size(space.cluster_bytes)} for this"
        f" cluster, {_size(space.unreferenced_bytes)} for no cluster,"
        f" {_size(space.build_cache_bytes)} more for the build cache",
        file=sys.stderr,  # scripts read the table
    )
    return 0


def _remove(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import remove_images

    for line in remove_images(existing(arguments), arguments.images):
        print(line)
    return 0


def _prune(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images import prune_images

    is_selected = arguments.name or arguments.data_dir or arguments.all
    spec = existing(arguments) if is_selected or data_dirs.exists(data_dir(arguments)) else None
    print(f"Freed {_size(prune_images(spec, with_names=arguments.all))}")
    return 0


def _size(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.1f} MB"
