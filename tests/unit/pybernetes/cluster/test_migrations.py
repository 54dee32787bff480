"""What the data of an earlier release means, before and after its migration."""

import json
import os
import stat
from dataclasses import replace
from pathlib import Path

import pytest

from pybernetes.cluster import hints, migrations, node_networks
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.operations.backup import control_plane, takeover
from pybernetes.operations.start import new_defaults
from pybernetes.services.nodeagent.runtime.choice import recorded_runtime


def old_cluster(directory: Path, **content: object) -> ClusterSpec:
    (directory / "cluster.json").write_text(json.dumps({"format": 1, **content}))
    return load(directory)


def archived(directory: Path, **content: object) -> ClusterSpec:
    files = dict.fromkeys(control_plane.REQUIRED_FILES, "")
    tree = {"spec": content, "settings": {}, "environment": {}, "files": files}
    spec, _, _ = control_plane.decode(json.dumps(tree).encode(), directory)
    return spec


@pytest.mark.parametrize("read", [old_cluster, archived])
def test_missing_keys_keep_their_old_meaning(tmp_path, read):
    spec = read(tmp_path)
    assert (spec.strict, spec.images, spec.rootless_network) == (False, "auto", "host")
    assert (spec.transport, spec.runtime, spec.data_version) == ("h2", "auto", 0)


@pytest.mark.parametrize("read", [old_cluster, archived])
def test_the_data_of_a_newer_release_is_refused(tmp_path, read):
    with pytest.raises(ClusterError, match=r"a newer release has written.*upgrade Pybernetes"):
        read(tmp_path, data_version=migrations.VERSION + 1, a_new_setting=True)


@pytest.mark.parametrize("read", [old_cluster, archived])
def test_a_version_that_is_no_number_is_refused(tmp_path, read):
    with pytest.raises(ClusterError, match=r"damaged|invalid"):
        read(tmp_path, data_version="one")


def test_a_migration_changes_nothing_that_a_reader_saw_before(tmp_path):
    before = old_cluster(tmp_path, images="never", kind_nodes=[{"name": "kind-control-plane"}])
    migrations.run(tmp_path)
    assert load(tmp_path) == replace(before, data_version=migrations.VERSION)


def test_saving_a_spec_skips_no_step(tmp_path):
    save(old_cluster(tmp_path))
    assert load(tmp_path).data_version == 0


def test_a_restore_skips_no_step_of_the_files_that_stay(tmp_path):
    restored = takeover.restored_spec(ClusterSpec(tmp_path), old_cluster(tmp_path), {})
    assert restored.data_version == 0


def test_only_an_old_cluster_that_is_not_strict_keeps_one_network_for_its_nodes(tmp_path):
    spec = old_cluster(tmp_path, strict=False)
    assert not node_networks.are_possible(spec)
    assert node_networks.are_possible(replace(spec, strict=True))
    assert not old_cluster(tmp_path, strict=True).keeps_shared_network


@pytest.mark.parametrize(("node", "is_private"), [({}, False), ({"mounts": []}, True)])
def test_a_kind_node_keeps_its_host_paths(tmp_path, node, is_private):
    save(old_cluster(tmp_path, kind_nodes=[node]))
    migrations.run(tmp_path)
    (migrated,) = load(tmp_path).kind_nodes
    assert (migrated["private_host_paths"], migrated["mounts"]) == (is_private, [])


@pytest.mark.parametrize(
    ("text", "runtime"),
    [
        ("boot process", "process"),
        pytest.param("boot docker", "docker", marks=pytest.mark.needs("root")),
        ("", None),
    ],
)
def test_the_runtime_that_a_node_chose_becomes_the_clusters(tmp_path, text, runtime):
    old_cluster(tmp_path)
    file = tmp_path / "nodes/node-1/auto-runtime"
    file.parent.mkdir(parents=True)
    file.write_text(text)
    migrations.run(tmp_path)
    choice = recorded_runtime(tmp_path / "images")
    assert (choice and choice.runtime, file.exists()) == (runtime, False)


def test_only_our_own_directories_lose_an_inherited_group(tmp_path):
    old_cluster(tmp_path)
    node = tmp_path / "nodes/node-1"
    for directory in (node / "pods", tmp_path / "disk"):
        directory.mkdir(parents=True)
        directory.chmod(0o2755)
    (node / "local-volumes").symlink_to(tmp_path / "disk")
    migrations.run(tmp_path)
    modes = [stat.S_IMODE(os.stat(node / name).st_mode) for name in ("pods", "local-volumes")]
    assert modes == [0o755, 0o2755]


def test_an_old_cluster_hears_of_the_new_defaults_once(tmp_path):
    spec = old_cluster(tmp_path, strict=False, privileged=False)
    migrations.run(tmp_path)
    (note,) = new_defaults.take_notes(spec)
    assert "(--no-strict --images=auto --rootless-network=host)" in note
    assert "VOLUME below a mount hides the files" in note
    flag = f"--data-dir {tmp_path}"
    commands = f"`pybernetes down {flag} && pybernetes up {flag} --strict`"
    assert commands in hints.for_cluster(note, tmp_path)
    migrations.run(tmp_path)
    assert new_defaults.take_notes(spec) == []


@pytest.mark.parametrize("content", [{"images": "always"}, {"runtime": "fake"}])
def test_a_cluster_that_has_the_new_defaults_hears_nothing(tmp_path, content):
    spec = old_cluster(tmp_path, strict=True, **content)
    migrations.run(tmp_path)
    assert new_defaults.take_notes(spec) == []


def test_an_old_cluster_keeps_the_hosts_root_until_the_user_unsets_it(tmp_path):
    assert old_cluster(tmp_path).mounts == "/:/"
    migrations.run(tmp_path)
    save(replace(load(tmp_path), mounts="", data_version=0))
    migrations.run(tmp_path)
    assert load(tmp_path).mounts == ""


def test_an_old_rootless_cluster_accepts_the_gaps_that_would_stop_its_pods():
    def accepted(**content):
        return migrations.upgraded(content)["accept_gaps"].split(",")

    assert "user-ids" in accepted(privileged=False)
    assert "network-policy" not in accepted(privileged=False)
    assert accepted(privileged=True) == accepted(privileged=False, accept_gaps="") == [""]


def test_a_new_cluster_takes_no_step(tmp_path):
    spec = ClusterSpec(tmp_path, strict=False)
    save(spec)
    migrations.run(tmp_path)
    assert (load(tmp_path), os.listdir(tmp_path)) == (spec, ["cluster.json"])
