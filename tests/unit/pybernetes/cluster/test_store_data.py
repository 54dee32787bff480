"""Which store members count as having lost their data. The store's own tests cover lost logs."""

from pathlib import Path

from pybernetes.cluster import store_data
from pybernetes.cluster.spec import ClusterSpec


def test_a_member_needs_data_once_it_has_been_ready(tmp_path: Path) -> None:
    spec = ClusterSpec(tmp_path)
    store_data.allow_first_start(spec)
    assert store_data.lost(spec) == []
    store_data.note_ready(spec, "store-1")
    assert store_data.lost(spec) == ["store-1"]


def test_a_restored_member_needs_no_log(tmp_path: Path) -> None:
    for name in ("member.json", "snapshots/1-0.snap", "snapshots-1.newest"):
        path = tmp_path / "store-1" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
    assert store_data.lost(ClusterSpec(tmp_path)) == []
