"""Extra mounts and private host paths, on a node with the host's root."""

from pathlib import Path

import pytest

from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import NotMounted
from pybernetes.services.nodeagent.core.volumes.kinds import Host, Local
from pybernetes.services.nodeagent.core.volumes.mounts import Mount
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from pybernetes.services.nodeagent.volumes.node_paths import NodePaths

UNWRITABLE = "/proc/sys/absent/state"
"""Not even root can create it."""


@pytest.fixture
def node(tmp_path: Path) -> NodePaths:
    for name in ("src", "cache"):
        (tmp_path / name).mkdir()
    mounts = (f"{tmp_path}/cache:/on-node/src/cache:ro", f"{tmp_path}/src:/on-node/src/")
    return NodePaths(Config(data_dir=tmp_path / "n", extra_mounts=mounts, private_host_paths=True))


@pytest.mark.parametrize(
    ("path", "located", "read_only"),
    [
        ("/on-node/src", "src", False),
        ("/on-node/src/a/b", "src/a/b", False),
        ("/on-node/src/cache", "cache", True),
        ("/on-node/src2", "n/host-paths/on-node/src2", False),
        ("/etc", "/etc", False),
        ("/var/log/pods/absent", "/var/log/pods/absent", False),
        ("/on-node/src/../a", "/on-node/src/../a", False),
    ],
)
def test_a_path_is_in_the_deepest_mount_or_on_the_host_or_private(
    node: NodePaths, tmp_path: Path, path: str, located: str, read_only: bool
) -> None:
    expected = str(tmp_path / located)
    for volume in (Host("v", path, ""), Local("v", path)):
        found = node.locate(volume)
        assert (found.path, found.read_only) == (expected, read_only)


def test_nothing_is_created_in_a_read_only_mount(node: NodePaths) -> None:
    with pytest.raises(NotMounted, match="read-only mount"):
        node.locate(Host("v", "/on-node/src/cache/new", "DirectoryOrCreate"))


def test_a_volume_includes_the_mounts_below_it(node: NodePaths, tmp_path: Path) -> None:
    def bound(path: str, sub_path: str = "") -> list[tuple[str, str, bool]]:
        mounts = node.add_nested(
            [BoundMount(f"{tmp_path}/volume", "/v")],
            [Mount("v", "/v", sub_path, read_only=False)],
            [Host("v", path, "")],
        )
        return [(Path(each.source).name, each.target, each.read_only) for each in mounts]

    volume = ("volume", "/v", False)
    assert bound("/on-node") == [volume, ("src", "/v/src", False), ("cache", "/v/src/cache", True)]
    assert bound("/on-node", "src") == [("src", "/v", False), ("cache", "/v/cache", True)]
    assert bound("/") == [volume]


@pytest.mark.parametrize("text", ["/a", "a:/b", "/a:b", "/a:/b:rw"])
def test_a_malformed_mount_is_rejected(text: str) -> None:
    with pytest.raises(ValueError, match=r"--extra-mounts: .* must have the form"):
        Config(extra_mounts=(text,))


def rootless_node(data_dir: Path, runtime: str = "auto") -> NodePaths:
    return NodePaths(Config(data_dir=data_dir, rootless="always", runtime=runtime))


@pytest.mark.parametrize("kind", ["", "DirectoryOrCreate", "FileOrCreate"])
def test_a_rootless_node_keeps_a_path_that_it_cannot_create(kind: str, tmp_path: Path) -> None:
    located = rootless_node(tmp_path).locate(Host("v", UNWRITABLE, kind))
    assert located.path == f"{tmp_path}/host-paths{UNWRITABLE}"


def test_other_volumes_find_such_a_path_only_once_it_exists(tmp_path: Path) -> None:
    node = rootless_node(tmp_path)
    private = f"{tmp_path}/host-paths{UNWRITABLE}"
    volumes = [Host("v", UNWRITABLE, "Directory"), Local("v", UNWRITABLE)]
    assert [*map(node.locate, volumes)] == volumes
    Path(private).mkdir(parents=True)
    assert [node.locate(volume).path for volume in volumes] == [private, private]


def test_any_other_path_stays_on_the_host(tmp_path: Path) -> None:
    data_dir = tmp_path / "node"
    for node, path in (
        (rootless_node(data_dir), f"{tmp_path}/new/dir"),
        (rootless_node(data_dir), "/etc"),
        (rootless_node(data_dir, "docker"), UNWRITABLE),
        (NodePaths(Config(data_dir=data_dir)), UNWRITABLE),
    ):
        assert node.locate(Host("v", path, "")) == Host("v", path, "")
