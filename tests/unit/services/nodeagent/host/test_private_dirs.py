"""Data directories are inaccessible to other users, and discoverable by the same user's other
nodes.
"""

import shutil
from pathlib import Path

import pytest

from pybernetes.operations.stop.purge import purge
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.host import private_dirs


@pytest.fixture(autouse=True)
def registry(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    return tmp_path / "state" / "pybernetes" / "data-dirs"


def test_joined_node_data_directory_is_made_private_and_registered(tmp_path: Path) -> None:
    data_dir = tmp_path / "joined"
    data_dir.mkdir(mode=0o755)
    for _ in range(2):
        private_dirs.protect(Config(data_dir=data_dir))
    assert (data_dir.stat().st_mode & 0o777, private_dirs.registered_directories()) == (
        0o700,
        [data_dir],
    )


def test_recreated_directory_is_unregistered(tmp_path: Path, registry: Path) -> None:
    private_dirs.protect(Config(data_dir=tmp_path / "old"))
    shutil.rmtree(tmp_path / "old")
    (tmp_path / "old").mkdir()
    assert private_dirs.registered_directories() == []
    private_dirs.protect(Config(data_dir=tmp_path / "new"))
    assert [each.resolve() for each in registry.iterdir()] == [tmp_path / "new"]


def test_purge_unregisters_only_its_own_directory(tmp_path: Path, registry: Path) -> None:
    for name in ("purged", "kept"):
        private_dirs.protect(Config(data_dir=tmp_path / name))
    purge(tmp_path / "purged")
    assert [each.resolve() for each in registry.iterdir()] == [tmp_path / "kept"]
