"""Finds out whether a rootless cluster has lost access to the files of its subordinate IDs.

Subordinate IDs are the extra user IDs that /etc/subuid grants to a user. Files in images and PVs
can belong to them. If the grant changes, those files are out of reach: no capability applies to the
files of IDs that a namespace does not map (user_namespaces(7)).
"""

import os
from contextlib import suppress

from pybernetes.machinery.host_restrictions import Restriction

from .spec import ClusterSpec

SAME_RANGE = "restore this user's former lines in /etc/subuid and /etc/subgid"


def restriction(spec: ClusterSpec) -> Restriction | None:
    """Return why the images and PVs with files of subordinate IDs are unusable, or None."""
    volumes = [*spec.data_dir.glob("nodes/*/local-volumes/*")]
    records = [*spec.image_store.glob("images/*.json")]
    if os.geteuid() == 0 or not (volumes or records):
        return None
    from pybernetes.engine.host.volume_owners import has_real_ids
    from pybernetes.linux.users import subordinate_ids

    owners: set[int] = set()
    has_files = False
    with suppress(FileNotFoundError):  # the node has just removed one
        has_files = any(b'-owners"' in record.read_bytes() for record in records)
        real_volumes = [] if spec.runtime == "fake" else volumes
        for volume in filter(has_real_ids, real_volumes):
            has_files = True
            with suppress(PermissionError):
                owners.add(volume.stat().st_uid)
                owners.update(file.lstat().st_uid for file in volume.iterdir())
    if not has_files:
        return None
    from pybernetes.engine.host import restrictions

    from .host_isolation import subordinate_id_restriction

    first, count = map(int, subordinate_ids("/etc/subuid", os.geteuid()) or (0, 0))
    is_in_range = all(first <= uid < first + count for uid in owners - {os.geteuid()})
    if count and is_in_range:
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
