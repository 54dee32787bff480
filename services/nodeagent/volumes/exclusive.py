"""Gives a ReadWriteOncePod volume to one pod at a time, even if pods bypass the scheduler.

The pod that holds a volume has an empty file for it in its directory, until its volumes are torn
down. So a restarted agent knows the holders before it has synced any pod.

Source: kubelet, pkg/kubelet/volumemanager/cache (IsVolumeMountedElsewhere).
"""

import hashlib
from pathlib import Path
from typing import Final

from ..core.pods.environment import ConfigError
from ..core.volumes.kinds import Csi, Local
from . import files

HELD_DIR: Final = "..held_volumes"
"""In a pod's directory; its name is not a valid volume name."""
IN_USE: Final = "volume uses the ReadWriteOncePod access mode and is already in use by another pod"


class ExclusiveVolumes:
    """The ReadWriteOncePod volumes of one node. No method awaits, so two pods cannot race."""

    def __init__(self, data_dir: Path) -> None:
        self._data_dir = data_dir
        self._holder_by_waiter: dict[str, str] = {}
        """Both are pod UIDs."""

    def acquire(self, uid: str, volume: Csi | Local, *, is_new_pod: bool) -> None:
        """Let a pod hold a volume. Raises ConfigError if another does, or OSError.

        A pod that has already run is never refused: an older release may have let two start.
        """
        pod_dir = files.root_of(self._data_dir, uid)
        identity = f"{volume.driver}^{volume.handle}" if isinstance(volume, Csi) else volume.volume
        marker = Path(HELD_DIR, hashlib.sha256(identity.encode()).hexdigest())
        if (pod_dir / marker).exists():
            return
        if is_new_pod:
            for other in files.pods(self._data_dir):
                if (files.root_of(self._data_dir, other) / marker).exists():
                    self._holder_by_waiter[uid] = other
                    raise ConfigError(IN_USE)
        files.create_parent(pod_dir)
        (pod_dir / HELD_DIR).mkdir(parents=True, exist_ok=True)
        (pod_dir / marker).touch()

    def forget(self, uid: str) -> list[str]:
        """Forget a pod whose volumes are torn down, and return the pods that waited for it."""
        waiters = [waiter for waiter, holder in self._holder_by_waiter.items() if holder == uid]
        for pod_uid in (uid, *waiters):
            self._holder_by_waiter.pop(pod_uid, None)
        return waiters
