"""Which store members count as having lost their data."""

from pathlib import Path

import pytest

from pybernetes.cluster import store_data
from pybernetes.cluster.spec import ClusterSpec

FILES = ("member.json", "wal/1.wal", "snapshots/1-0.snap")


def write_member(data_dir: Path, files: tuple[str, ...]) -> ClusterSpec:
    for name in files:
        path = data_dir / "store-1" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    return ClusterSpec(data_dir)


@pytest.mark.parametrize("deleted", FILES)
def test_a_member_that_has_been_ready_needs_each_part(tmp_path: Path, deleted: str) -> None:
    spec = write_member(tmp_path, FILES)
    store_data.note_ready(spec, "store-1")
    assert store_data.lost(spec) == []
    (tmp_path / "store-1" / deleted).unlink()
    assert store_data.lost(spec) == ["store-1"]


def test_a_restored_member_needs_no_log(tmp_path: Path) -> None:
    spec = write_member(tmp_path, ("member.json", "snapshots/1-0.snap"))
    assert store_data.lost(spec) == []
