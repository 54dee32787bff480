"""Creates the mount points inside ConfigMap and Secret volumes, where a runtime cannot write.

If a container mounts a ConfigMap at /etc/app and another volume at /etc/app/certs, then `certs`
must exist in the ConfigMap's directory. That is mounted read-only, so the node agent, which writes
the files of such volumes, creates the entry beforehand.

Source: Kubernetes, pkg/volume/util/nested_volumes.go.
"""

import posixpath
from collections.abc import Sequence
from pathlib import Path, PurePosixPath

from pybernetes.api.core_v1 import Container, Pod

from ..core.pods.environment import ConfigError
from ..host import public_paths
from ..runtime.protocol import BoundMount


def find_nested(pod: Pod, container: Container, mounts: Sequence[BoundMount]) -> dict[Path, Path]:
    """Map each mount point inside an agent-written volume to its source. Both are host paths.

    In the example above, `<the ConfigMap's directory>/certs` maps to the other volume's directory.
    Each of `mounts` has a `source` on the host and a `target` in the container.

    Containers cannot write to these volumes, so no symlink leads out of them.
    """
    agent_written_volumes = {
        volume.name
        for volume in pod.spec.volumes
        if volume.config_map or volume.secret or volume.projected or volume.downward_api
    }
    is_agent_written: dict[PurePosixPath, bool] = {}
    for mount in container.volume_mounts:
        path = PurePosixPath(posixpath.normpath(posixpath.join("/", mount.mount_path)))
        is_written = mount.name in agent_written_volumes and not (
            mount.sub_path or mount.sub_path_expr
        )
        # If several mount paths normalize to this one, all of them must be agent-written.
        is_agent_written[path] = is_written and is_agent_written.get(path, True)
    sources = {PurePosixPath(bound.target): Path(bound.source) for bound in mounts}
    points = {}
    for target, source in sources.items():
        enclosing_mount = next(
            (ancestor for ancestor in target.parents if ancestor in sources), None
        )
        if enclosing_mount is not None and is_agent_written.get(enclosing_mount):
            points[sources[enclosing_mount] / target.relative_to(enclosing_mount)] = source
    return points


def create(points: dict[Path, Path]) -> None:
    """Create those of the mount points that do not exist. Raises ConfigError."""
    for point, source in points.items():
        try:
            if not point.exists():
                public_paths.create_mount_point(point, source=source)
        except OSError as error:
            raise ConfigError(f"cannot create a nested mount point: {error}") from error
