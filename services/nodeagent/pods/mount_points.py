"""Creates the mount points inside ConfigMap and Secret volumes, where a runtime cannot write.

Source: Kubernetes, pkg/volume/util/nested_volumes.go.
"""

import posixpath
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from pybernetes.api.core_v1 import Container, Pod

from ..core.pods.environment import ConfigError
from ..host import public_paths
from ..runtime.protocol import BoundMount


def nested(pod: Pod, container: Container, mounts: Sequence[BoundMount]) -> dict[Path, Path]:
    """Map the mount points inside volumes that the agent writes to what is mounted on them.

    Containers cannot write to these volumes, so no symlink leads out of them.
    """
    written = {
        each.name
        for each in pod.spec.volumes
        if each.config_map or each.secret or each.projected or each.downward_api
    }
    parents: dict[PurePosixPath, bool] = {}
    for mount in container.volume_mounts:  # several paths may normalize to one
        path = PurePosixPath(posixpath.normpath(posixpath.join("/", mount.mount_path)))
        is_written = mount.name in written and not (mount.sub_path or mount.sub_path_expr)
        parents[path] = is_written and parents.get(path, True)
    sources = {PurePosixPath(each.target): Path(each.source) for each in mounts}
    points = {}
    for target, source in sources.items():
        parent = next((each for each in target.parents if each in sources), None)
        if parent is not None and parents.get(parent):
            points[sources[parent] / target.relative_to(parent)] = source
    return points


def create(points: dict[Path, Path]) -> None:
    """Create the missing ones of `nested`. Raises ConfigError."""
    for point, source in points.items():
        try:
            if not point.exists():
                public_paths.create_mount_point(point, source=source)
        except OSError as error:
            raise ConfigError(f"cannot create a nested mount point: {error}") from error
