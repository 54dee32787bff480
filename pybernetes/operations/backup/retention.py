"""Writes one scheduled backup, and deletes the archives that are beyond retention."""

import re
import secrets
from collections.abc import Iterable

from pybernetes.cluster import backup_history
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.linux.files import replace_file

from . import saving, settings
from .destinations import PARTIAL, SUFFIX, destination

ID_FILE = "backup-id"
"""The file with the ID used in scheduled archive names.

It is not backed up, so a restored copy of a cluster never deletes the original's archives.
"""
ID_BYTES = 6


def back_up_on_schedule(spec: ClusterSpec) -> bool:
    """Write an archive to --backup-to, then delete old ones. Return whether both succeeded.

    The outcome is also recorded in the cluster's backup history.
    """
    try:
        settings.use_saved_credentials(spec)
        prefix = f"{saving.name_prefix(spec)}{_read_or_create_id(spec)}-"
        target = destination(spec.backup_to, spec.data_dir)
        name = saving.archive_name(prefix)
        time = saving.save(spec, target, name).manifest.time
        backup_history.update(spec, time=time, destination=target.url(name))
    except (ClusterError, OSError) as error:
        backup_history.record_failure(spec, str(error))
        return False
    schedule_fields = {"scheduled_time": time, "scheduled_to": spec.backup_to}
    try:
        for old_name in expired(target.names(prefix), prefix, name, spec.backup_keep):
            target.delete(old_name)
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


def _read_or_create_id(spec: ClusterSpec) -> str:
    file = spec.data_dir / ID_FILE
    if not file.exists():
        replace_file(file, secrets.token_hex(ID_BYTES).encode())
    return file.read_text().strip()
