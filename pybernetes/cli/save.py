"""The command `pybernetes save`."""

import argparse
import os
import signal

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.backup import locations

from .arguments import Commands, existing_cluster


def add_command(commands: Commands) -> None:
    help = "Save a cluster with its volumes and images, for `up --from`. It keeps running."
    save = commands.add_for_cluster("save", _save, help)
    save.examples = (
        "pybernetes save prepared.tar",
        "pybernetes up --from prepared.tar --name copy",
    )
    save.add_argument("file", metavar="FILE", help="file or s3://BUCKET/KEY to write")


def _save(arguments: argparse.Namespace) -> int:
    from pybernetes.operations.backup import destinations, outside, progress, saving

    spec = existing_cluster(arguments)
    progress.refuse_half_restored(spec.data_dir)
    file = locations.parse(arguments.file)
    location, name = locations.split(file)
    if not name or os.path.isdir(file):
        raise ClusterError(f"{arguments.file!r} is not the name of a file")
    target = destinations.destination(location, spec.data_dir)
    # Cancelling the save removes the partial file, but asyncio cancels only on SIGINT, and only if
    # that has its default handler. So restore this handler, and turn SIGTERM into SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    saved = saving.save_whole(spec, target, name, is_down=saving.is_down(spec))
    print(f"Saved {target.url(name)} ({saved.size_bytes / 1e6:.1f} MB).")
    if saved.paused:
        print(f"Containers with a PVC were paused for {saved.paused_s:.1f} s.")
    precaution = "keep the bucket private" if file.startswith(locations.S3) else "its mode is 0600"
    print(f"It has every Secret and the cluster's private keys, so {precaution}.")
    for note in outside.listing("The data of these volumes is not saved:", saved.unsaved):
        print(f"Warning: {note}")
    return 0
