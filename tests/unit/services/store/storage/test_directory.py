"""Creating and locking the data directory."""

from pathlib import Path

import pytest

from pybernetes.services.store.storage.directory import WrongDirectory, locked_directory


def test_data_directory_is_created_and_locked_exclusively(tmp_path: Path) -> None:
    with (
        locked_directory(tmp_path / "a" / "b") as directory,
        pytest.raises(WrongDirectory, match="in use by another process"),
        locked_directory(directory),
    ):
        raise AssertionError("two have it")
    with locked_directory(directory):
        assert directory.is_dir()


def test_etcd_data_directory_is_rejected_and_left_untouched(tmp_path: Path) -> None:
    (tmp_path / "member" / "wal").mkdir(parents=True)
    with (
        pytest.raises(WrongDirectory, match="holds the data of etcd"),
        locked_directory(tmp_path),
    ):
        raise AssertionError("we have it")
    assert [path.name for path in tmp_path.iterdir()] == ["member"]
