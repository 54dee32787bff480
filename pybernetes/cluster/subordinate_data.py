"""Finds out whether a rootless cluster has lost access to the files of its subordinate IDs.

Files in images and PVs can belong to the IDs that /etc/subuid grants to the user. If the grant
changes, those files are out of reach: no capability applies to the files of IDs that a namespace
does not map (user_namespaces(7)).
"""

import os
from contextlib import suppress

from pybernetes.machinery.host_restrictions import Restriction

from .spec import ClusterSpec

SAME_RANGE = "restore this user's former lines in /etc/subuid and /etc/subgid"


def restriction(spec: ClusterSpec) -> Restriction | None:
    """Return why the images and PVs with files of subordinate IDs are unusable, or None."""
    if os.geteuid() == 0:
        return None
    owners = _owners_of_subordinate_files(spec)
    if owners is None:
        return None
    from pybernetes.engine.host import restrictions
    from pybernetes.engine.host.subordinate_ranges import subordinate_id_restriction
    from pybernetes.linux import users

    granted = users.subordinate_ids(users.SUBUID, users.Ids(os.geteuid(), os.getegid()))
    is_in_range = all(uid in granted for uid in owners - {os.geteuid()})
    if granted and is_in_range:  # the grant still fits, but the host may not let the user map it
        obstacle = restrictions.restriction(network=False) or subordinate_id_restriction()
    else:
        obstacle = Restriction("their range is gone or has changed", SAME_RANGE)
    if obstacle is None:
        return None
    return Restriction(
        "this cluster's images or PVs have files of subordinate IDs, which cannot be used or"
        f" deleted: {obstacle.cause}",
        obstacle.fix,
    )


def _owners_of_subordinate_files(spec: ClusterSpec) -> set[int] | None:
    """Return some UIDs that own files in PVs; None if no image or PV uses subordinate IDs.

    Only the top level of each PV is examined, so the set is a sample, and may be empty.
    """
    volumes = [*spec.data_dir.glob("nodes/*/local-volumes/*")]
    image_records = [*spec.image_store.glob("images/*.json")]
    if not (volumes or image_records):
        return None
    from pybernetes.engine.host.volume_owners import has_real_ids

    owners: set[int] = set()
    uses_subordinate_ids = False
    with suppress(FileNotFoundError):  # the node has just removed an image or a PV
        # A record is JSON that names the image's layers. The name of a layer ends in "-owners" if
        # its files can belong to subordinate IDs.
        uses_subordinate_ids = any(b'-owners"' in record.read_bytes() for record in image_records)
        real_volumes = [] if spec.runtime == "fake" else volumes
        # A PV has "real IDs" if containers write to it as subordinate IDs.
        for volume in filter(has_real_ids, real_volumes):
            uses_subordinate_ids = True
            with suppress(PermissionError):
                owners.add(volume.stat().st_uid)
                owners.update(file.lstat().st_uid for file in volume.iterdir())
    return owners if uses_subordinate_ids else None
