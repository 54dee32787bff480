"""Pod volumes on disk: their contents, ownership and container mounts."""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import ConfigMap, Pod, Secret
from pybernetes.services.nodeagent.core.pods.environment import (
    ConfigError,
    NotMounted,
    References,
    TokenKey,
)
from pybernetes.services.nodeagent.core.pods.identity import Identity, fs_group, identity_of
from pybernetes.services.nodeagent.core.volumes.contents import contents
from pybernetes.services.nodeagent.core.volumes.kinds import (
    Content,
    Empty,
    File,
    Remote,
    Written,
)
from pybernetes.services.nodeagent.core.volumes.limits import excess
from pybernetes.services.nodeagent.core.volumes.mounts import Mount, mounts
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from pybernetes.services.nodeagent.volumes import (
    atomic,
    files,
    layers,
    mounting,
    remote,
    usage,
)
from tests.support import builders

needs_root = pytest.mark.needs("root")

SETTINGS = ConfigMap(data={"A": "b", "file": "text"})
PASSWORD = Secret(data={"key": "c2VjcmV0"})
OBJECTS = References(config_maps={"settings": SETTINGS}, secrets={"password": PASSWORD})
CONFIG = {"name": "config", "configMap": {"name": "settings", "defaultMode": 0o400}}
WORK: dict[str, Any] = {"name": "work", "emptyDir": {}}


def pod(container: dict[str, Any] | None = None, **spec: Any) -> Pod:
    """Return a pod whose container mounts all volumes, unless it has its own volumeMounts."""
    names = [each["name"] for each in spec.get("volumes", ())]
    mounted = [{"name": name, "mountPath": f"/{name}"} for name in names]
    each = {"name": "main", "image": "app", "volumeMounts": mounted} | (container or {})
    return builders.pod(uid="u", containers=[each], **spec)


def held(it: Pod, references: References = OBJECTS) -> list[Content]:
    return list(contents(it, references, "10.0.0.1", "10.0.0.2"))


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Path]:
    """Yield the volume directory of a pod, and remove it afterwards."""
    place = tmp_path / "volumes" / "u"
    yield place
    files.remove(place)
    assert not place.exists()


def bind(root: Path, it: Pod, references: References = OBJECTS) -> list[BoundMount]:
    """Return the bind mounts of the pod's container."""
    found = held(it, references)
    wanted = mounts(it.spec.containers[0], {}, found)
    return files.bind(root, "main", wanted, files.prepare(root, found))


def test_a_volume_changes_all_its_files_at_once(root: Path) -> None:
    it = pod(volumes=[CONFIG])
    directory = files.prepare(root, held(it))["config"]
    assert (directory / "file").read_text() == "text"
    assert (directory / "file").stat().st_mode & 0o777 == 0o400
    before = os.readlink(directory / "..data")
    changed = References(config_maps={"settings": ConfigMap(data={"file": "new"})})
    files.prepare(root, held(it, changed))
    assert os.readlink(directory / "..data") != before
    assert [each.name for each in directory.iterdir() if not each.name.startswith("..")] == ["file"]
    assert (directory / "file").read_text() == "new"


@pytest.mark.parametrize("links", [0, 1])
def test_an_update_that_was_cut_short_is_finished(root: Path, links: int) -> None:
    it = pod(volumes=[CONFIG])
    directory = files.prepare(root, held(it))["config"]
    (directory / "..begun").mkdir()
    for link in [directory / "file"][:links]:
        link.unlink()
    files.prepare(root, held(it))
    current = os.readlink(directory / "..data")
    assert {each.name for each in directory.iterdir()} == {"A", "file", "..data", current}
    assert (directory / "file").read_text() == "text"


@needs_root
def test_secrets_are_in_memory_unless_an_earlier_agent_has_put_them_elsewhere(root: Path) -> None:
    it = pod(volumes=[{"name": "keys", "secret": {"secretName": "password"}}])
    (root / "keys").mkdir(parents=True)
    atomic.write(root / "keys", [File("key", b"before", 0o600)], None)
    assert files.prepare(root, held(it)) == {"keys": root / "keys"}
    assert (root / "keys" / "key").read_text() == "secret"
    files.remove(root)
    place = files.prepare(root, held(it))["keys"]
    assert (place / "key").read_text() == "secret"
    assert mounting.mount_of(place).type == "tmpfs"
    other = root.with_name("v")
    assert mounting.mount_of(files.prepare(other, held(it))["keys"]).type == "tmpfs"
    data_dir = root.parents[1]
    assert files.pods(data_dir) == {"u", "v"}
    files.remove(other)
    assert (place / "key").read_text() == "secret"
    files.remove(root)
    assert mounting.below(data_dir) == []


def test_what_is_asked_of_a_volume_and_is_not_there_is_explained() -> None:
    def why(**source: Any) -> str:
        with pytest.raises(NotMounted) as caught:
            held(pod(volumes=[{"name": "v", **source}]))
        return str(caught.value).removeprefix('MountVolume.SetUp failed for volume "v" : ')

    items = [{"key": "nope", "path": "x"}]
    assert why(configMap={"name": "gone"}) == 'configmap "gone" not found'
    assert (
        why(configMap={"name": "settings", "items": items})
        == "configmap references non-existent config key: nope"
    )
    assert (
        why(secret={"secretName": "password", "items": items})
        == "references non-existent secret key: nope"
    )
    bundle = {"clusterTrustBundle": {"name": "roots", "path": "ca.pem"}}
    assert "clustertrustbundle.certificates.k8s.io" in why(projected={"sources": [bundle]})
    assert why(gitRepo={"repository": "r"}) == "git-repo volume plugin has been disabled"
    assert "no volume plugin matched" in why(flocker={"datasetName": "d"})
    assert "driver name ebs.csi.aws.com not found" in why(awsElasticBlockStore={"volumeID": "1"})
    pages = "hugePages storage requested, but there is no resource request for huge pages"
    assert why(emptyDir={"medium": "HugePages"}) == f"medium HugePages: {pages}"
    assert why(emptyDir={"medium": "Paper"}) == 'unknown storage medium "Paper"'


def test_nobody_waits_for_what_no_container_uses() -> None:
    gone = {"name": "gone", "configMap": {"name": "gone"}}
    assert held(pod({"volumeMounts": []}, volumes=[gone, WORK])) == []


def test_what_is_optional_may_be_missing_and_the_last_of_two_files_counts() -> None:
    missing = {"key": "nope", "path": "x"}
    sources: list[Any] = [
        {"configMap": {"name": "gone", "optional": True}},
        {"secret": {"name": "password", "items": [missing], "optional": True}},
        {"clusterTrustBundle": {"name": "roots", "path": "ca.pem", "optional": True}},
        {"configMap": {"name": "settings", "items": [{"key": "A", "path": "same"}]}},
        {"secret": {"name": "password", "items": [{"key": "key", "path": "same"}]}},
    ]
    [volume] = held(pod(volumes=[{"name": "all", "projected": {"sources": sources}}]))
    assert isinstance(volume, Written)
    assert volume.files == (File("ca.pem", b"", 0o644), File("same", b"secret", 0o644))


def test_memory_is_limited_by_the_pod_and_by_its_volume() -> None:
    def size(limit: str | None, *memory: str) -> int:
        common = {"image": "app", "volumeMounts": [{"name": "v", "mountPath": "/v"}]}
        containers = [
            {"name": f"c{number}", "resources": {"limits": {"memory": each}}} | common
            for number, each in enumerate(memory or ("0",))
        ]
        volume = {"name": "v", "emptyDir": {"medium": "Memory", "sizeLimit": limit}}
        [found] = held(builders.pod(containers=containers, volumes=[volume]))
        assert isinstance(found, Empty)
        return found.size_bytes

    assert size("1Mi", "8Mi", "8Mi") == 1 << 20
    assert size("1Gi", "8Mi", "8Mi") == 16 << 20
    assert size(None, "8Mi") == 8 << 20
    assert size(None, "8Mi", "0") == 8 << 20
    assert size(None) == 0


def test_what_volumes_take_is_measured_and_too_much_of_it_named(root: Path) -> None:
    it = pod(volumes=[CONFIG, {"name": "work", "emptyDir": {"sizeLimit": "64Ki"}}])
    files.prepare(root, held(it))
    (root / "work" / "file").write_bytes(b"x" * 100_000)
    (root / "work" / "again").hardlink_to(root / "work" / "file")
    (root / "work" / "out").symlink_to("/")
    found = {name: each.bytes for name, each in usage.of_pod(root, it).items()}
    assert found.keys() == {"work"}
    assert 100_000 < found["work"] < 120_000
    text = 'Usage of EmptyDir volume "work" exceeds the limit "64Ki". '
    assert excess(it, found) == text
    assert excess(it, {"work": 64 << 10}) == ""


@needs_root
def test_the_files_of_a_volume_belong_to_the_pods_group(root: Path) -> None:
    items = [{"key": "file", "path": "own/secret"}, {"key": "file", "path": "open", "mode": 0o444}]
    config = {"name": "settings", "defaultMode": 0o400, "items": items}
    it = pod(
        volumes=[{"name": "config", "configMap": config}, WORK],
        securityContext={"fsGroup": 4321},
    )
    places = files.prepare(root, held(it), fs_group(it))

    def about(path: Path) -> tuple[int, int, int]:
        found = path.stat()
        return found.st_uid, found.st_gid, found.st_mode & 0o7777

    assert about(places["config"] / "own" / "secret") == (0, 4321, 0o440)
    assert about(places["config"] / "own") == (0, 4321, 0o2755)
    assert about(places["config"] / "open") == (0, 4321, 0o444)
    assert about(places["work"]) == (0, 4321, 0o2777)


def test_a_token_is_for_the_one_who_runs_in_the_pod() -> None:
    volume = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "t"}}]}}
    tokens = References(tokens={TokenKey("", 3600): "secret"})

    def file(container: dict[str, Any], **spec: Any) -> File:
        [written] = held(pod(container, volumes=[volume], **spec), tokens)
        assert isinstance(written, Written)
        return written.files[0]

    assert file({}) == File("t", b"secret", 0o644)
    assert file({"securityContext": {"runAsUser": 7}}) == File("t", b"secret", 0o600, 7)
    assert file({}, securityContext={"fsGroup": 8}) == File("t", b"secret", 0o600)


def test_nobody_writes_to_what_the_agent_keeps_current() -> None:
    mounted = [{"name": name, "mountPath": f"/{name}"} for name in ("config", "work")]
    it = pod({"volumeMounts": mounted}, volumes=[CONFIG, WORK])
    found = {each.volume: each.read_only for each in mounts(it.spec.containers[0], {}, held(it))}
    assert found == {"config": True, "work": False}


def test_a_container_says_who_it_is_before_its_pod_does() -> None:
    common = {"runAsUser": 1, "runAsGroup": 2, "supplementalGroups": [3], "fsGroup": 4}
    it = pod({"securityContext": {"runAsUser": 0}}, securityContext=common)
    assert identity_of(it, it.spec.containers[0]) == Identity(0, 2, (3, 4))
    assert identity_of(pod(), pod().spec.containers[0]) == Identity()


def test_a_mount_says_what_is_wrong_with_it(root: Path) -> None:
    def why(references: References = OBJECTS, **mount: Any) -> str:
        mounted = {"name": "work", "mountPath": "/work"} | mount
        with pytest.raises(ConfigError) as caught:
            bind(root, pod({"volumeMounts": [mounted]}, volumes=[WORK]), references)
        return str(caught.value)

    assert why(name="no") == 'cannot find volume "no" to mount into container "main"'
    assert why(subPath="a/../../b").startswith("unable to provision SubPath `a/../../b`")
    assert why(subPathExpr="$(A)/$(B)/$$(C)") == "missing value for A, B"
    recursive = 'volume "work" requested recursive read-only mode, but it is not'
    assert why(recursiveReadOnly="Enabled") == f"{recursive} read-only"
    shared = {"mountPropagation": "HostToContainer", "readOnly": True}
    text = f'{recursive} compatible with propagation "HostToContainer"'
    assert why(recursiveReadOnly="Enabled", **shared) == text


def test_a_path_inside_a_volume_is_as_open_as_the_volume_and_stays_inside(root: Path) -> None:
    places = files.prepare(root, held(pod(volumes=[WORK])))

    def path(sub_path: str) -> Path:
        mount = Mount("work", "/x", sub_path, read_only=False)
        [bound] = files.bind(root, "main", [mount], places)
        return Path(bound.source)

    assert path("a/b").stat().st_mode & 0o777 == 0o777
    (places["work"] / "a" / "b" / "file").write_text("text")
    (places["work"] / "link").symlink_to("a/b")
    assert (path("link") / "file").read_text() == "text"
    assert path("link/file").read_text() == "text"
    (places["work"] / "out").symlink_to(root.parent)
    for sub_path in ("out", "out/new", "link/../../out/new"):
        text = 'failed to prepare subPath for volumeMount "work" of container "main"'
        with pytest.raises(ConfigError, match=text):
            path(sub_path)
    assert sorted(each.name for each in root.parent.iterdir()) == ["u"]


@needs_root
def test_a_path_that_becomes_a_link_later_leads_nowhere_else(root: Path, tmp_path: Path) -> None:
    it = pod(
        {"volumeMounts": [{"name": "work", "mountPath": "/x", "subPath": "a"}]}, volumes=[WORK]
    )
    [bound] = bind(root, it)
    (root / "work" / "a").rename(root / "work" / "b")
    (root / "work" / "a").symlink_to(tmp_path)
    (root / "work" / "b" / "mine").touch()
    assert os.listdir(bound.source) == ["mine"]
    with pytest.raises(ConfigError):
        bind(root, it)


@needs_root
def test_all_that_is_mounted_below_is_read_only_if_that_is_asked_for(root: Path) -> None:
    mounted = {"name": "work", "mountPath": "/x", "readOnly": True, "recursiveReadOnly": "Enabled"}
    it = pod({"volumeMounts": [mounted]}, volumes=[WORK])
    below = files.prepare(root, held(it))["work"] / "below"
    below.mkdir()
    mounting.mount("tmpfs", below, "tmpfs")
    [bound] = bind(root, it)
    with pytest.raises(OSError, match="Read-only"):
        (Path(bound.source) / "below" / "new").touch()
    (below / "new").touch()


@needs_root
def test_removing_a_pods_volumes_leaves_alone_what_was_only_mounted_there(
    root: Path, tmp_path: Path
) -> None:
    kept = tmp_path / "kept"
    kept.mkdir()
    (kept / "data").touch()
    host = {"name": "host", "hostPath": {"path": str(kept)}}
    mounted = [{"name": "host", "mountPath": "/x", "subPath": "data"}]
    mounted.append({"name": "work", "mountPath": "/work"})
    bind(root, pod({"volumeMounts": mounted}, volumes=[host, WORK]))
    (root / "work" / "here").mkdir()
    mounting.mount(str(kept), root / "work" / "here", flags=mounting.MS_BIND)
    (root / "work" / "link").symlink_to(kept)
    (root / "termination_messages").mkdir()
    files.release(root)
    assert os.listdir(kept) == ["data"]
    assert os.listdir(root) == ["termination_messages"]
    files.remove(root)
    assert not root.exists()


@needs_root
def test_what_is_mounted_in_a_shared_volume_is_seen_by_all_who_want_to(root: Path) -> None:
    mounted = [{"name": "work", "mountPath": "/x", "mountPropagation": "Bidirectional"}]
    it = pod({"volumeMounts": mounted}, volumes=[WORK])
    [bound] = bind(root, it)
    assert bound.propagation == "Bidirectional"
    assert mounting.mount_of(Path(bound.source)).is_shared
    bind(root, it)
    assert len(mounting.below(root)) == 1


@needs_root
def test_layers_lie_over_each_other_and_are_read_only(root: Path, tmp_path: Path) -> None:
    here = os.getcwd()
    tops = [tmp_path / "layers" / name for name in ("a:1", "b,2", "c")]
    for number, layer in enumerate(tops):
        layer.mkdir(parents=True)
        (layer / "all").write_text(str(number))
        (layer / layer.name).touch()
    for chosen in (tops, tops[2:]):
        place = layers.mount(chosen, root / str(len(chosen)))
        layers.mount(chosen, place)
        assert (place / "all").read_text() == str(3 - len(chosen))
        assert set(os.listdir(place)) == {"all", *(each.name for each in chosen)}
        with pytest.raises(OSError, match="Read-only"):
            (place / "new").touch()
    assert os.getcwd() == here
    files.remove(root)
    assert all(os.listdir(each) for each in tops)


@needs_root
async def test_a_share_is_mounted_once_or_the_mount_program_says_why_not(root: Path) -> None:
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
def test_after_a_restart_of_the_machine_volumes_are_there_again(root: Path) -> None:
    secret = {"name": "keys", "secret": {"secretName": "password"}}
    memory = {"name": "memory", "emptyDir": {"medium": "Memory"}}
    it = pod(volumes=[WORK, secret, memory])
    before = files.prepare(root, held(it))
    for place in before.values():
        (place / "own").touch()
    mounting.unmount_below(root.parents[1])
    assert files.pods(root.parents[1]) == {"u"}
    assert files.prepare(root, held(it)) == before
    assert {name: (place / "own").exists() for name, place in before.items()} == {
        "work": True,
        "keys": False,
        "memory": False,
    }
    assert (before["keys"] / "key").read_text() == "secret"


@needs_root
def test_a_part_of_memory_belongs_to_the_group_as_the_whole_does(root: Path) -> None:
    memory = {"name": "memory", "emptyDir": {"medium": "Memory"}}
    places = files.prepare(root, held(pod(volumes=[memory])), 123)
    [bound] = files.bind(root, "main", [Mount("memory", "/x", "part", read_only=False)], places)
    for path in (places["memory"], Path(bound.source)):
        assert (path.stat().st_gid, path.stat().st_mode & 0o7777) == (123, 0o3777)
