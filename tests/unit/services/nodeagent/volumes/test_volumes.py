"""Pod volumes on disk: their contents, ownership and container mounts."""

import os
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap, Pod
from pybernetes.engine.host.owner_keeping import REAL_OWNERS, OwnerKeeping
from pybernetes.linux import mounting
from pybernetes.machinery.host_restrictions import APPARMOR
from pybernetes.services.nodeagent.core.pods.environment import (
    ConfigError,
    References,
)
from pybernetes.services.nodeagent.core.pods.identity import fs_group
from pybernetes.services.nodeagent.core.resources.eviction import empty_dir_violation
from pybernetes.services.nodeagent.core.volumes.kinds import (
    File,
    Remote,
)
from pybernetes.services.nodeagent.core.volumes.mounts import Mount, mounts
from pybernetes.services.nodeagent.host import disks
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from pybernetes.services.nodeagent.volumes import atomic, files, layers, remote
from tests.support.pod_volumes import CONFIG, OBJECTS, WORK, pod, resolve

needs_root = pytest.mark.needs("root")


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    """Yield the volume directory of a pod, and remove it afterwards."""
    volume_path = tmp_path / "volumes" / "u"
    yield volume_path
    files.remove(volume_path)
    assert not volume_path.exists()


def bind(root: Path, subject: Pod, references: References = OBJECTS) -> list[BoundMount]:
    """Return the bind mounts of the pod's container."""
    resolved = resolve(subject, references)
    container_mounts = mounts(subject.spec.containers[0], {}, resolved)
    return files.bind(
        root,
        "main",
        container_mounts,
        files.prepare(root, resolved, owners=REAL_OWNERS),
        owners=REAL_OWNERS,
    )


def test_config_map_volume_is_updated_atomically(root: Path) -> None:
    subject = pod(volumes=[CONFIG])
    directory = files.prepare(root, resolve(subject), owners=REAL_OWNERS)["config"]
    assert (directory / "file").read_text() == "text"
    assert (directory / "file").stat().st_mode & 0o777 == 0o400
    before = os.readlink(directory / "..data")
    changed = References(config_maps={"settings": ConfigMap(data={"file": "new"})})
    files.prepare(root, resolve(subject, changed), owners=REAL_OWNERS)
    assert os.readlink(directory / "..data") != before
    assert [each.name for each in directory.iterdir() if not each.name.startswith("..")] == ["file"]
    assert (directory / "file").read_text() == "new"


@pytest.mark.parametrize("links", [0, 1])
def test_interrupted_update_is_completed(root: Path, links: int) -> None:
    subject = pod(volumes=[CONFIG])
    directory = files.prepare(root, resolve(subject), owners=REAL_OWNERS)["config"]
    (directory / "..begun").mkdir()
    for link in [directory / "file"][:links]:
        link.unlink()
    files.prepare(root, resolve(subject), owners=REAL_OWNERS)
    current = os.readlink(directory / "..data")
    assert {each.name for each in directory.iterdir()} == {"A", "file", "..data", current}
    assert (directory / "file").read_text() == "text"


@needs_root
def test_secret_volume_is_on_tmpfs_unless_an_older_agent_put_it_on_disk(root: Path) -> None:
    subject = pod(volumes=[{"name": "keys", "secret": {"secretName": "password"}}])
    (root / "keys").mkdir(parents=True)
    atomic.write(root / "keys", [File("key", b"before", 0o600)], None, REAL_OWNERS)
    assert files.prepare(root, resolve(subject), owners=REAL_OWNERS) == {"keys": root / "keys"}
    assert (root / "keys" / "key").read_text() == "secret"
    files.remove(root)
    volume_path = files.prepare(root, resolve(subject), owners=REAL_OWNERS)["keys"]
    assert (volume_path / "key").read_text() == "secret"
    assert mounting.mount_of(volume_path).type == "tmpfs"
    other = root.with_name("v")
    assert (
        mounting.mount_of(files.prepare(other, resolve(subject), owners=REAL_OWNERS)["keys"]).type
        == "tmpfs"
    )
    data_dir = root.parents[1]
    assert files.pods(data_dir) == {"u", "v"}
    files.remove(other)
    assert (volume_path / "key").read_text() == "secret"
    files.remove(root)
    assert mounting.below(data_dir) == []


def test_empty_dir_usage_is_measured_and_checked_against_size_limit(root: Path) -> None:
    subject = pod(volumes=[CONFIG, {"name": "work", "emptyDir": {"sizeLimit": "64Ki"}}])
    files.prepare(root, resolve(subject), owners=REAL_OWNERS)
    (root / "work" / "file").write_bytes(b"x" * 100_000)
    (root / "work" / "again").hardlink_to(root / "work" / "file")
    (root / "work" / "out").symlink_to("/")
    sizes = {name: each.bytes for name, each in disks.empty_dirs_usage(root, subject).items()}
    assert sizes.keys() == {"work"}
    assert 100_000 < sizes["work"] < 120_000
    text = 'Usage of EmptyDir volume "work" exceeds the limit "64Ki". '
    assert empty_dir_violation(subject, sizes) == text
    assert empty_dir_violation(subject, {"work": 64 << 10}) == ""


@needs_root
def test_fs_group_owns_the_files_of_a_volume(root: Path) -> None:
    items = [{"key": "file", "path": "own/secret"}, {"key": "file", "path": "open", "mode": 0o444}]
    config = {"name": "settings", "defaultMode": 0o400, "items": items}
    subject = pod(
        volumes=[{"name": "config", "configMap": config}, WORK],
        securityContext={"fsGroup": 4321},
    )
    volume_paths = files.prepare(root, resolve(subject), fs_group(subject), owners=REAL_OWNERS)

    def ownership_of(path: Path) -> tuple[int, int, int]:
        stat_result = path.stat()
        return stat_result.st_uid, stat_result.st_gid, stat_result.st_mode & 0o7777

    assert ownership_of(volume_paths["config"] / "own" / "secret") == (0, 4321, 0o440)
    assert ownership_of(volume_paths["config"] / "own") == (0, 4321, 0o2755)
    assert ownership_of(volume_paths["config"] / "open") == (0, 4321, 0o444)
    assert ownership_of(volume_paths["work"]) == (0, 4321, 0o2777)


def test_invalid_volume_mount_gives_a_descriptive_error(root: Path) -> None:
    def error_of(references: References = OBJECTS, **mount: Any) -> str:
        mounted = {"name": "work", "mountPath": "/work"} | mount
        with pytest.raises(ConfigError) as caught:
            bind(root, pod({"volumeMounts": [mounted]}, volumes=[WORK]), references)
        return str(caught.value)

    assert error_of(name="no") == 'cannot find volume "no" to mount into container "main"'
    assert error_of(subPath="a/../../b").startswith("unable to provision SubPath `a/../../b`")
    assert error_of(subPathExpr="$(A)/$(B)/$$(C)") == "missing value for A, B"
    recursive = 'volume "work" requested recursive read-only mode, but it is not'
    assert error_of(recursiveReadOnly="Enabled") == f"{recursive} read-only"
    shared = {"mountPropagation": "HostToContainer", "readOnly": True}
    text = f'{recursive} compatible with propagation "HostToContainer"'
    assert error_of(recursiveReadOnly="Enabled", **shared) == text


def test_sub_path_inherits_the_volumes_mode_and_cannot_escape_it(root: Path) -> None:
    volume_paths = files.prepare(root, resolve(pod(volumes=[WORK])), owners=REAL_OWNERS)

    def path(sub_path: str) -> Path:
        mount = Mount("work", "/x", sub_path, read_only=False)
        [bound] = files.bind(root, "main", [mount], volume_paths, owners=REAL_OWNERS)
        return Path(bound.source)

    assert path("a/b").stat().st_mode & 0o777 == 0o777
    (volume_paths["work"] / "a" / "b" / "file").write_text("text")
    (volume_paths["work"] / "link").symlink_to("a/b")
    assert (path("link") / "file").read_text() == "text"
    assert path("link/file").read_text() == "text"
    (volume_paths["work"] / "out").symlink_to(root.parent)
    for sub_path in ("out", "out/new", "link/../../out/new"):
        text = 'failed to prepare subPath for volumeMount "work" of container "main"'
        with pytest.raises(ConfigError, match=text):
            path(sub_path)
    assert sorted(each.name for each in root.parent.iterdir()) == ["u"]


@needs_root
def test_sub_path_swapped_for_a_symlink_does_not_escape(root: Path, tmp_path: Path) -> None:
    subject = pod(
        {"volumeMounts": [{"name": "work", "mountPath": "/x", "subPath": "a"}]}, volumes=[WORK]
    )
    [bound] = bind(root, subject)
    (root / "work" / "a").rename(root / "work" / "b")
    (root / "work" / "a").symlink_to(tmp_path)
    (root / "work" / "b" / "mine").touch()
    assert os.listdir(bound.source) == ["mine"]
    with pytest.raises(ConfigError):
        bind(root, subject)


@needs_root
def test_recursive_read_only_applies_to_submounts(root: Path) -> None:
    mounted = {"name": "work", "mountPath": "/x", "readOnly": True, "recursiveReadOnly": "Enabled"}
    subject = pod({"volumeMounts": [mounted]}, volumes=[WORK])
    below = files.prepare(root, resolve(subject), owners=REAL_OWNERS)["work"] / "below"
    below.mkdir()
    mounting.mount("tmpfs", below, "tmpfs")
    [bound] = bind(root, subject)
    with pytest.raises(OSError, match="Read-only"):
        (Path(bound.source) / "below" / "new").touch()
    (below / "new").touch()


@needs_root
def test_removing_a_sub_path_leaves_the_hosts_shared_mounts(root: Path, tmp_path: Path) -> None:
    host_dir = tmp_path / "host"
    disk = host_dir / "data" / "disk"
    disk.mkdir(parents=True)
    mounting.mount(str(host_dir), host_dir, flags=mounting.MS.BIND)
    try:
        mounting.change(host_dir, mounting.MS.SHARED)
        mounting.mount("tmpfs", disk, "tmpfs")
        host = {"name": "host", "hostPath": {"path": str(host_dir)}}
        mounted = [{"name": "host", "mountPath": "/x", "subPath": "data"}]
        bind(root, pod({"volumeMounts": mounted}, volumes=[host]))
        files.release(root)
        assert (os.path.ismount(disk), mounting.below(root)) == (True, [])
    finally:
        mounting.unmount_below(host_dir)


@needs_root
def test_volume_removal_does_not_delete_mounted_data(root: Path, tmp_path: Path) -> None:
    host_dir = tmp_path / "kept"
    host_dir.mkdir()
    (host_dir / "data").touch()
    host = {"name": "host", "hostPath": {"path": str(host_dir)}}
    mounted = [{"name": "host", "mountPath": "/x", "subPath": "data"}]
    mounted.append({"name": "work", "mountPath": "/work"})
    bind(root, pod({"volumeMounts": mounted}, volumes=[host, WORK]))
    (root / "work" / "here").mkdir()
    mounting.mount(str(host_dir), root / "work" / "here", flags=mounting.MS.BIND)
    (root / "work" / "link").symlink_to(host_dir)
    (root / "termination_messages").mkdir()
    files.release(root)
    assert os.listdir(host_dir) == ["data"]
    assert os.listdir(root) == ["termination_messages"]
    files.remove(root)
    assert not root.exists()


@needs_root
def test_bidirectional_propagation_makes_the_volume_a_shared_mount(root: Path) -> None:
    mounted = [{"name": "work", "mountPath": "/x", "mountPropagation": "Bidirectional"}]
    subject = pod({"volumeMounts": mounted}, volumes=[WORK])
    [bound] = bind(root, subject)
    assert bound.propagation == "Bidirectional"
    assert mounting.mount_of(Path(bound.source)).is_shared
    bind(root, subject)
    assert len(mounting.below(root)) <= 1  # none if the host's mount is shared


@needs_root
def test_image_volume_is_a_read_only_overlay_of_its_layers(root: Path, tmp_path: Path) -> None:
    cwd = os.getcwd()
    layer_dirs = [tmp_path / "layers" / name for name in ("a:1", "b,2", "c")]
    for number, layer in enumerate(layer_dirs):
        layer.mkdir(parents=True)
        (layer / "all").write_text(str(number))
        (layer / layer.name).touch()
    for layer_subset in (layer_dirs, layer_dirs[2:]):
        volume_path = layers.mount(layer_subset, root / str(len(layer_subset)), REAL_OWNERS)
        layers.mount(layer_subset, volume_path, REAL_OWNERS)
        assert (volume_path / "all").read_text() == str(3 - len(layer_subset))
        assert set(os.listdir(volume_path)) == {"all", *(each.name for each in layer_subset)}
        with pytest.raises(OSError, match="Read-only"):
            (volume_path / "new").touch()
    assert os.getcwd() == cwd
    files.remove(root)
    assert all(os.listdir(each) for each in layer_dirs)


def bind_missing_sub_path(root: Path, layer: Path, owners: OwnerKeeping) -> BoundMount:
    """Bind a subPath of an image volume whose only layer is empty."""
    layer.mkdir()
    volume = layers.mount([layer], root / "image", owners)
    mount = Mount(volume="image", target="/image", sub_path="missing", read_only=True)
    [bound] = files.bind(root, "main", [mount], {"image": volume}, owners=owners)
    return bound


@needs_root
def test_missing_sub_path_of_an_image_volume_is_an_error(root: Path, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="failed to prepare subPath"):
        bind_missing_sub_path(root, tmp_path / "layer", REAL_OWNERS)


def test_missing_sub_path_of_a_traced_image_volume_is_empty(root: Path, tmp_path: Path) -> None:
    bound = bind_missing_sub_path(root, tmp_path / "layer", OwnerKeeping(traced_because=APPARMOR))
    assert os.listdir(bound.source) == []
    assert os.listdir(tmp_path / "layer") == []


@needs_root
async def test_remote_mount_is_idempotent_and_reports_mount_errors(root: Path) -> None:
    target = root / "share"
    for _ in range(2):
        share = Remote("share", "tmpfs", "files:/a", ("size=1m",), read_only=True)
        assert await remote.mount(share, target) == target
    assert [each.type for each in mounting.below(target)] == ["tmpfs"]
    with pytest.raises(OSError, match="Read-only"):
        (target / "new").touch()
    text = r"mount failed: exit status \d+\nMounting command: mount\nMounting arguments: -t nothing"
    with pytest.raises(ConfigError, match=text):
        await remote.mount(Remote("other", "nothing", "files:/a"), root / "other")


@needs_root
def test_volumes_are_recreated_after_a_reboot(root: Path) -> None:
    secret = {"name": "keys", "secret": {"secretName": "password"}}
    memory = {"name": "memory", "emptyDir": {"medium": "Memory"}}
    subject = pod(volumes=[WORK, secret, memory])
    before = files.prepare(root, resolve(subject), owners=REAL_OWNERS)
    for volume_path in before.values():
        (volume_path / "own").touch()
    mounting.unmount_below(root.parents[1])
    assert files.pods(root.parents[1]) == {"u"}
    assert files.prepare(root, resolve(subject), owners=REAL_OWNERS) == before
    assert {name: (volume_path / "own").exists() for name, volume_path in before.items()} == {
        "work": True,
        "keys": False,
        "memory": False,
    }
    assert (before["keys"] / "key").read_text() == "secret"


@needs_root
def test_sub_path_of_a_memory_volume_inherits_the_fs_group(root: Path) -> None:
    memory = {"name": "memory", "emptyDir": {"medium": "Memory"}}
    volume_paths = files.prepare(root, resolve(pod(volumes=[memory])), 123, owners=REAL_OWNERS)
    [bound] = files.bind(
        root,
        "main",
        [Mount("memory", "/x", "part", read_only=False)],
        volume_paths,
        owners=REAL_OWNERS,
    )
    for path in (volume_paths["memory"], Path(bound.source)):
        assert (path.stat().st_gid, path.stat().st_mode & 0o7777) == (123, 0o3777)


@needs_root
def test_propagation_from_a_private_mount_warns_unless_it_is_bidirectional(
    root: Path, tmp_path: Path
) -> None:
    (disk := tmp_path / "disk").mkdir()
    mounting.mount_memory(disk, "size=4096")
    try:
        mounting.mount("none", disk, flags=mounting.MS.PRIVATE)
        mount = Mount("v", "/v", "", False, propagation="HostToContainer")
        warnings = list[str]()
        assert files.bind(
            root, "main", [mount], {"v": disk}, warnings.append, owners=REAL_OWNERS
        ) == [BoundMount(str(disk), "/v")]
        assert [each.split("`")[1] for each in warnings] == [f"mount --make-rshared {disk}"]
        assert not mounting.mount_of(disk).is_shared
        with pytest.raises(ConfigError, match="not a shared mount; on the host, run"):
            files.bind(
                root,
                "main",
                [replace(mount, propagation="Bidirectional")],
                {"v": disk},
                owners=REAL_OWNERS,
            )
    finally:
        mounting.unmount(disk)


def test_kubelet_directory_consists_of_the_nodes_directories(root: Path, tmp_path: Path) -> None:
    def bound(*mounted: dict[str, str]) -> dict[str, str]:
        volumes = [{"name": "k", "hostPath": {"path": "/var/lib/kubelet", "type": "Directory"}}]
        subject = pod({"volumeMounts": [{"name": "k", **x} for x in mounted]}, volumes=volumes)
        return {x.target: os.path.relpath(x.source, tmp_path) for x in bind(root, subject)}

    assert bound({"mountPath": "/k"}, {"mountPath": "/k/plugins", "subPath": "pods"}) == {
        "/k": "kubelet",
        "/k/device-plugins": "device-plugins",
        "/k/plugins": "volumes",
        "/k/plugins_registry": "plugins_registry",
        "/k/pods": "volumes",
    }
