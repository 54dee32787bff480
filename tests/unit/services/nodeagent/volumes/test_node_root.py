"""hostPath and local volumes on a node with its own root."""

import json
import os
import random
from pathlib import Path

import pytest

from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.pods.environment import ConfigError, NotMounted
from pybernetes.services.nodeagent.core.volumes.kinds import Host, Local
from pybernetes.services.nodeagent.core.volumes.mounts import Mount
from pybernetes.services.nodeagent.devices import cdi_files
from pybernetes.services.nodeagent.runtime.protocol import BoundMount
from pybernetes.services.nodeagent.volumes import paths
from pybernetes.services.nodeagent.volumes.node_paths import NodePaths, own_root_of


@pytest.fixture
def config(tmp_path):
    (tmp_path / "src").mkdir()
    (tmp_path / "engine.sock").touch()
    mounts = (f"{tmp_path}/src:/work/src", f"{tmp_path}/engine.sock:/var/run/engine.sock")
    return Config(data_dir=tmp_path / "n", own_root=True, extra_mounts=mounts)


@pytest.fixture
def node(config):
    return NodePaths(config)


@pytest.mark.parametrize(
    ("path", "on_host", "read_only"),
    [
        ("/", "n/host-paths", False),
        ("//etc/", "n/host-paths/etc", False),
        ("/var/run/app", "n/host-paths/run/app", False),
        ("/dev/shm/a", "n/host-paths/dev/shm/a", False),
        ("/var/log/app", "n/log/app", False),
        ("/var/lib/kubelet/pods/x", "n/volumes/x", False),
        ("/work/src/a", "src/a", False),
        ("/run/engine.sock", "engine.sock", False),
        ("/var/run/engine.sock", "engine.sock", False),
        ("/proc/version", "/proc/version", True),
        ("/sys", "/sys", True),
    ],
)
def test_only_mounts_and_system_paths_lead_to_the_host(node, tmp_path, path, on_host, read_only):
    located = node.locate(Host("v", path, ""))
    assert (Path(located.path), located.read_only) == (tmp_path / on_host, read_only)
    assert located.is_on_host != on_host.startswith("n/")


def test_a_local_pv_finds_no_device_of_the_host(node, tmp_path):
    with pytest.raises(ConfigError, match='path "/dev/null" does not exist'):
        paths.prepare_local_path(node.locate(Local("v", "/dev/null")))


def test_a_failed_type_check_names_the_path_of_the_node(node, tmp_path):
    located = node.locate(Host("v", "/srv/site", "Directory"))
    with pytest.raises(ConfigError, match="failed: /srv/site is not a directory"):
        paths.prepare_host_path(located, tmp_path / "n")


def test_mounting_the_whole_host_gives_the_node_its_root(tmp_path):
    node = NodePaths(Config(data_dir=tmp_path, own_root=True, extra_mounts=("/:/",)))
    assert node.locate(Host("v", "/etc", "")) == Host("v", "/etc", "")


def test_a_mount_above_the_agents_directories_does_not_hide_them(tmp_path):
    node = NodePaths(Config(data_dir=tmp_path, own_root=True, extra_mounts=("/:/:ro",)))
    located = node.locate(Host("v", "/var/lib/kubelet/plugins/new", ""))
    assert (located.path, located.read_only) == (f"{tmp_path}/plugins/new", False)
    assert node.locate(Host("v", "/etc", "")).read_only


@pytest.mark.parametrize("seed", range(10))
def test_no_symlink_that_a_pod_makes_leads_out_of_the_node(node, tmp_path, seed):
    rng = random.Random(seed)
    home = tmp_path / "home"
    home.mkdir()
    names = ("etc", "var", "tmp", "a", "work/src", "var/log", "var/lib/kubelet")
    targets = (
        str(home),
        "/",
        "../../../../home",
        "..",
        "/etc",
        "a",
        "/proc/self/root",
        "/work/src",
    )
    for _ in range(30):
        path = "/" + "/".join(rng.choices(names, k=rng.randint(1, 3)))
        try:
            place = paths.prepare_host_path(node.locate(Host("v", path, "")), tmp_path / "n")
        except NotMounted:  # the symlinks form a loop
            continue
        assert any(place.resolve().is_relative_to(tmp_path / name) for name in ("n", "src"))
        entry = place / rng.choice(("etc", "var", "tmp", "a"))
        if os.path.lexists(entry):
            entry.rename(place / f"old-{rng.random()}")
        entry.symlink_to(rng.choice(targets))
    assert list(home.iterdir()) == []


def nested(node, path, sub_path="", target="/v"):
    volume = Host("v", path, "")
    bound = [BoundMount(node.locate(volume).path, target)]
    mounts = node.add_nested(bound, [Mount("v", target, sub_path, read_only=False)], [volume])
    return {mount.target: (mount.source, mount.read_only) for mount in mounts}


def test_a_volume_includes_the_mounts_below_it(node, tmp_path):
    whole = nested(node, "/")
    assert whole["/v/proc"] == ("/proc", True)
    assert whole["/v/work/src"] == (f"{tmp_path}/src", False)
    assert whole["/v/var/log"] == (f"{tmp_path}/n/log", False)
    assert whole["/v/dev/shm"] == (f"{tmp_path}/n/host-paths/dev/shm", False)
    assert nested(node, "/work", "src/new") == {"/v": (f"{tmp_path}/src/new", False)}
    assert list(nested(node, "/dev", target="/dev")) == ["/dev"]
    assert list(nested(node, "/var/lib/kubelet")) == ["/v"]


def test_a_path_is_missed_if_only_the_host_has_content_there(node, tmp_path):
    for name in ("full", "written"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "file").touch()
    (tmp_path / "empty").mkdir()
    (Path(node.locate(Host("v", f"{tmp_path}/written", "")).path) / "own").mkdir(parents=True)
    candidates = [f"{tmp_path}/{name}" for name in ("full", "written", "empty", "absent")]
    volumes = [Host("v", path, "") for path in (*candidates, "/tmp", "/var/run", "/proc")]
    assert node.missed_paths(volumes) == [f"{tmp_path}/full"]


def test_the_cdi_spec_of_a_driver_in_a_pod_has_the_paths_of_its_node(config, node, tmp_path):
    directory = paths.prepare_host_path(node.locate(Host("v", "/var/run/cdi", "")), tmp_path / "n")
    mount = {"hostPath": "/opt/driver", "containerPath": "/driver"}
    spec = {"kind": "example.com/gpu", "devices": [{"containerEdits": {"mounts": [mount]}}]}
    (directory / "gpu.json").write_text(json.dumps(spec))
    mount["hostPath"] = f"{tmp_path}/n/host-paths/opt/driver"
    assert cdi_files.of_node(own_root_of(config)) == [spec]
