"""Stops a machine's control plane and moves its data aside, before a restore or a rejoin.

Nothing is deleted, and each step can be repeated after an interruption.
"""

import os
import tempfile
from collections.abc import Iterable
from pathlib import Path

from pybernetes.cluster import launch, plan, run_dir
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.clock import SystemClock
from pybernetes.linux.files import sync_directory

from . import local


def stop(spec: ClusterSpec) -> None:
    """Kill the supervisor and the control plane.

    Pods keep running. The next `pybernetes up` replaces the cluster's remaining processes.
    """
    if (supervisor_pid := run_dir.supervisor_pid(spec.run)) is not None:
        launch.hand_over(spec, supervisor_pid)
        run_dir.end([supervisor_pid], grace_s=0)  # on SIGTERM it would stop the pods
    local.kill_control_plane(spec, plan.MACHINE)


def new_directory(data_dir: Path) -> Path:
    """Create a directory for the files that are replaced."""
    prefix = f"replaced.{SystemClock().now():%Y%m%dT%H%M%SZ}."
    return Path(tempfile.mkdtemp(prefix=prefix, dir=data_dir))


def set_aside(data_dir: Path, target: Path, names: Iterable[str] = ()) -> None:
    """Move the store's data and the entries `names` to `target`. Raises OSError."""
    for path in (*sorted(data_dir.glob("store-*")), *(data_dir / name for name in names)):
        if os.path.lexists(path):
            path.rename(target / path.name)
    sync_directory(target)
