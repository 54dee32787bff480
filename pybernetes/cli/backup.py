"""The command `pybernetes backup`."""

import argparse
import os

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.backup import locations

from .arguments import Commands, existing_cluster, require_control_plane

NO_VOLUMES = "The data of volumes is not in a backup."


def add_command(commands: Commands) -> None:
    backup = commands.add_for_cluster(
        "backup", _backup, "Save a cluster's objects, CAs, keys and settings to one archive."
    )
    backup.add_argument(
        "destination",
        nargs="?",
        metavar="DESTINATION",
        help="directory, s3://BUCKET/PREFIX, or a name in either that ends in .tar.gz (default:"
        " the cluster's --backup-to, or the current directory)",
    )


def archive_location(spec: ClusterSpec, destination: str) -> tuple[str, str]:
    """Return the directory or S3 prefix of a new archive, and its name. Raises ClusterError."""
    from pybernetes.operations.backup import destinations, saving

    location = locations.parse(destination)
    if location.endswith(destinations.SUFFIXES) and not os.path.isdir(location):
        return locations.split(location)
    return location, saving.archive_name(saving.name_prefix(spec))


def _backup(arguments: argparse.Namespace) -> int:
    from pybernetes.cluster import backup_history
    from pybernetes.operations.backup import destinations, progress, saving, settings

    spec = require_control_plane(existing_cluster(arguments))
    progress.refuse_half_restored(spec.data_dir)
    requested = arguments.destination or spec.backup_to or "."
    location, name = archive_location(spec, requested)
    settings.default_to_saved_credentials(spec)
    target = destinations.destination(location, spec.data_dir)
    # A store member on this machine is read from its files if it does not run: the cluster is down,
    # or this machine is fenced.
    is_offline = spec.stores and (saving.is_down(spec) or spec.fenced_by)
    state = saving.read_offline(spec).state if is_offline else None
    saved = saving.save(spec, target, name, state)
    print(f"Saved {target.url(name)}")
    if saved.replaced:
        time = saved.replaced.time
        print(f"It replaces the backup of {time}; name a directory to keep earlier backups.")
    print(f"It has {saved.keys} keys at revision {saved.manifest.revision}", end="")
    print(f", in {saved.size_bytes / 1e6:.2f} MB. {NO_VOLUMES}")
    print("It has every Secret and the cluster's private keys: keep it private.")
    if state is not None and spec.machine:
        print("This store member is stopped: the backup lacks what others have written since.")
    backup_history.update(spec, time=saved.manifest.time, destination=target.url(name))
    return 0
