"""The command `pybernetes images`, which lists, removes and prunes stored images."""

import argparse
import sys
from collections.abc import Iterable
from typing import TYPE_CHECKING

from pybernetes.operations.table import table

from .arguments import (
    Commands,
    data_dir,
    existing_cluster,
    has_selection,
    running_clusters_hint,
    selected_or_none,
)

if TYPE_CHECKING:
    from pybernetes.engine.images.store import ImageEntry, Store
    from pybernetes.operations.images.stored_images import Stores


def add_command(commands: Commands) -> None:
    help = (
        "List or remove images. These are the images of a cluster that uses the process runtime"
        " and, unless a flag selects a cluster, those that you have built without one."
    )
    parser = commands.add_for_cluster("images", _list, help)
    parser.set_defaults(subcommand="list")
    subcommands = Commands(parser, required=False)
    help = "Remove images. Running containers are not affected."
    remove = subcommands.add_for_cluster("remove", _remove, help, is_nested=True)
    remove.add_argument("images", nargs="+", metavar="NAME|ID", help="an ID stands for all names")
    help = (
        "Free the build cache, and the layers of no cluster. Unless a flag selects a cluster, also"
        " remove the images that you have built without one."
    )
    prune = subcommands.add_for_cluster("prune", _prune, help, is_nested=True)
    help = "first remove the cluster's images that no running container uses, even loaded ones"
    prune.add_argument("--all", action="store_true", help=help)
    help = "also free the loaded images of stopped clusters that were moved, or deleted with rm"
    prune.add_argument("--moved", action="store_true", help=help)
    # `removes=True` marks a destructive command, for which the CLI does not take the cluster from
    # the kubeconfig.
    remove.set_defaults(subcommand="remove", removes=True)
    prune.set_defaults(subcommand="prune", removes=True)


def _list(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images.stored_images import space_of

    stores = _open_stores(arguments)
    # Scripts read the tables, so the rest goes to stderr.
    if stores.cluster:
        _print_table(stores.cluster.images())
        space = space_of(stores.cluster)
        print(
            f"{_format_size(space.total_bytes)} in {space.directory}:"
            f" {_format_size(space.own_bytes)} for this cluster,"
            f" {_format_size(space.unreferenced_bytes)} for no cluster,"
            f" {_format_size(space.build_cache_bytes)} more for the build cache",
            file=sys.stderr,
        )
    if stores.cluster_note:
        print(f"Note: {stores.cluster_note}.", file=sys.stderr)
    if stores.user:
        print_user_images(stores.user, with_header=stores.cluster is None)
    if not (stores.cluster or stores.user):
        _print_table(())
        note = f"There is no cluster in {data_dir(arguments)}, and no image was built without one."
        print(note + running_clusters_hint(arguments, ["images"]), file=sys.stderr)
    return 0


def print_user_images(store: "Store", *, with_header: bool) -> None:
    """List the images that were built without a cluster."""
    from pybernetes.operations.images.stored_images import space_of

    size = _format_size(space_of(store).own_bytes)
    title = f"Built without a cluster ({size}); `pybernetes load NAME` gives one to the nodes:"
    print(title, file=sys.stderr)
    _print_table(store.images(), with_header=with_header)


def _open_stores(arguments: argparse.Namespace) -> "Stores":
    """Return the cluster's images, and also the user's unless a flag selects a cluster."""
    from pybernetes.operations.images.stored_images import open_stores

    return open_stores(selected_or_none(arguments), with_user=not has_selection(arguments))


def _print_table(entries: Iterable["ImageEntry"], *, with_header: bool = True) -> None:
    from pybernetes.operations.images.stored_images import short_id

    rows = []
    for entry in entries:
        # An image gets a row for each tag. Without tags it is shown as NAME@DIGEST, or else as "-".
        tags = [name for name in entry.names if "@" not in name]
        for name in tags or entry.names or ("-",):
            rows.append((name, short_id(entry.image.id), _format_size(entry.image.size_bytes)))
    header, *lines = table(("NAME", "ID", "SIZE"), sorted(rows))
    if with_header:
        print(header)
    for line in lines:
        print(line)


def _remove(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images.stored_images import remove_images

    for line in remove_images(_open_stores(arguments), arguments.images):
        print(line)
    return 0


def _prune(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.images.stored_images import missing_clusters, prune_images

    spec = existing_cluster(arguments) if arguments.all else selected_or_none(arguments)
    prune_user_images(arguments)
    freed_bytes = prune_images(spec, with_names=arguments.all, with_moved=arguments.moved)
    print(f"Freed {_format_size(freed_bytes)}")
    if directories := missing_clusters():
        print("Kept the loaded images of the clusters that have left these directories:")
        for directory in directories:
            print(f"  {directory}")
        print("If they were deleted and not moved, run `pybernetes images prune --moved`.")
    return 0


def prune_user_images(arguments: argparse.Namespace) -> None:
    """Remove the images that were built without a cluster, unless a flag selects one."""
    from pybernetes.operations.images.stored_images import remove_user_images

    if not has_selection(arguments):
        for name in remove_user_images():
            print(f"Removed {name}")


def _format_size(size_bytes: int) -> str:
    return f"{size_bytes / 1e6:.1f} MB"
