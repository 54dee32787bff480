"""Loading a data directory that is not where its cluster.json says."""

import shutil
from pathlib import Path
from uuid import uuid4

import pytest

from pybernetes.cluster.moves import DisplacedError
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.operations.in_docker import container

TIES = [
    "run/store-1.pid",
    "nodes/node-1/pods/uid/sandbox.json",
    "nodes/node-1/docker/uid",
    "nodes/node-2/cri/uid",
]


def tied(directory: Path, file: str) -> Path:
    save(ClusterSpec(directory))
    for each in (directory / file, directory / "pki/ca.crt"):
        each.parent.mkdir(parents=True)
        each.write_text(uuid4().hex)
    return directory


def test_settings_follow_the_files_of_a_moved_directory(tmp_path: Path) -> None:
    old = tmp_path / "a"
    new = tmp_path / "b"
    outside = f"{tmp_path}/a-backups"
    save(ClusterSpec(old, scheduler_config=f"{old}/settings/file", backup_to=outside))
    expected = ClusterSpec(new, scheduler_config=f"{new}/settings/file", backup_to=outside)
    assert load(old.rename(new)) == expected


@pytest.mark.parametrize("file", TIES)
def test_a_directory_with_processes_or_containers_keeps_its_path(tmp_path: Path, file: str) -> None:
    old = tied(tmp_path / "a", file)
    with pytest.raises(DisplacedError, match="is a duplicate of"):
        load(shutil.copytree(old, tmp_path / "copy"))
    with pytest.raises(DisplacedError, match="was moved from"):
        load(new := old.rename(tmp_path / "b"))
    old.symlink_to(new)
    assert load(new) == ClusterSpec(old)


def test_a_new_cluster_at_the_old_place_is_not_taken_for_the_original(tmp_path: Path) -> None:
    moved = tied(tmp_path / "a", TIES[0]).rename(tmp_path / "b")
    tied(tmp_path / "a", TIES[0])
    with pytest.raises(DisplacedError, match="was moved from"):
        load(moved)


def test_the_directory_of_a_cluster_in_docker_can_be_moved_but_not_copied(tmp_path: Path) -> None:
    (original := container.of(tmp_path / "a")).save()
    copy = shutil.copytree(original.directory, tmp_path / "copy")
    with pytest.raises(ClusterError, match="is a duplicate of"):
        container.of(copy)
    assert container.of(original.directory.rename(tmp_path / "b")).name == original.name
