"""Mount points are created inside the volumes that the agent writes, and nowhere else."""

from pathlib import Path

from pybernetes.services.nodeagent.core.volumes.mounts import mounts
from pybernetes.services.nodeagent.pods import mount_points
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from tests.support import builders

VOLUMES = [
    {"name": "config", "configMap": {"name": "config"}},
    {"name": "work", "emptyDir": {}},
    {"name": "file", "hostPath": {"path": "/file"}},
]


def created(root: Path, *mounted: tuple[str, str]) -> list[str]:
    """Return what appears in the volumes for these pairs of volume and mount path."""
    (root / "config").mkdir()
    (root / "work").mkdir()
    (root / "file").touch()
    volume_mounts = [{"name": name, "mountPath": path} for name, path in mounted]
    pod = builders.pod(containers=[{"name": "a", "volumeMounts": volume_mounts}], volumes=VOLUMES)
    [container] = pod.spec.containers
    bound = [BoundMount(str(root / each.volume), each.target) for each in mounts(container, {})]
    mount_points.create(mount_points.find_nested(pod, container, bound))
    paths = sorted(root.glob("*/**/*"))
    return [f"{each.relative_to(root)}{'/' * each.is_dir()}" for each in paths]


def test_mount_points_are_created_in_the_nearest_config_map(tmp_path: Path) -> None:
    mounted = [("config", "/app/"), ("work", "/app/a/b"), ("file", "/app/f")]
    expected = ["config/a/", "config/a/b/", "config/f"]
    assert created(tmp_path, *mounted, ("file", "/app/a/b/c")) == expected


def test_nothing_is_created_in_a_writable_volume_at_the_same_path(tmp_path: Path) -> None:
    assert created(tmp_path, ("config", "/app"), ("work", "/app/"), ("file", "/app/f")) == []
