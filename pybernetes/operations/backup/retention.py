"""Writes one scheduled backup, and deletes the archives that are beyond retention."""

import re
from collections.abc import Iterable
from dataclasses import replace

from pybernetes.cluster import backup_history
from pybernetes.cluster.spec import ClusterError, ClusterSpec

from . import ownership, saving, settings
from .destinations import PARTIAL, SUFFIX, Destination, destination
from .ownership import Origin


def back_up_on_schedule(spec: ClusterSpec) -> bool:
    """Write an archive to --backup-to, then delete old ones. Return whether both succeeded.

    The outcome is also recorded in the cluster's backup history.
    """
    try:
        settings.use_saved_credentials(spec)
        backup_id = ownership.ensure_backup_id(spec)
        if not backup_id:  # without it, the names of other clusters' archives could match
            raise ClusterError(f"cannot write to {spec.data_dir}: its disk is full or read-only")
        prefix = f"{saving.name_prefix(spec)}{backup_id}-"
        target = destination(spec.backup_to, spec.data_dir)
        name = saving.archive_name(prefix)
        saved = saving.save(spec, target, name)
        time = saved.manifest.time
        backup_history.update(spec, time=time, destination=target.url(name))
    except (ClusterError, OSError) as error:
        backup_history.record_failure(spec, str(error))
        return False
    schedule_fields = {"scheduled_time": time, "scheduled_to": spec.backup_to}
    try:
        old_names = expired(target.names(prefix), prefix, name, spec.backup_keep)
        delete_own(target, old_names, saved.origin)
        backup_history.update(spec, **schedule_fields, failing=False)
    except (ClusterError, OSError) as error:
        # The backup counts as done, so that it is not retried early. Each retry would add an
        # archive that may be locked against deletion too.
        backup_history.record_failure(
            spec, f"it was saved, but old ones were not deleted: {error}", **schedule_fields
        )
        return False
    return True


def expired(names: Iterable[str], prefix: str, newest: str, keep: int) -> list[str]:
    """Return the scheduled archives beyond `keep`, and the files of interrupted backups.

    `newest` was just written, and stays even if the clock was set back.
    """
    # An archive is named like PREFIX20260131T120000Z.tar.gz. While it is being written, the name
    # continues with `.RANDOM.partial`.
    archive = rf"{re.escape(prefix)}\d{{8}}T\d{{6}}Z{re.escape(SUFFIX)}"
    partial = rf"{archive}\.\w+{re.escape(PARTIAL)}"
    others = sorted((name for name in names if name != newest), reverse=True)
    complete = [name for name in others if re.fullmatch(archive, name)]
    surplus = complete[keep - 1 :]  # `newest` is one of the `keep` archives
    interrupted = [name for name in others if re.fullmatch(partial, name)]
    return surplus + interrupted


def delete_own(target: Destination, names: Iterable[str], own: Origin) -> None:
    """Delete those of the `expired` files that are this cluster's backups.

    Afterwards, raises ClusterError if any other file was kept.
    """
    refusals = []
    for name in names:
        try:
            if not name.endswith(PARTIAL) and (found := ownership.read_origin(target, name)):
                # An earlier release's archive has the backup ID only in its name.
                found = replace(found, backup_id=found.backup_id or own.backup_id)
                ownership.require_own(found, own, target.url(name))
        except ClusterError as error:
            refusals.append(str(error))
        else:
            target.delete(name)
    if refusals:
        raise ClusterError(f"{refusals[0]}; move it away, or delete it")
