"""The saved table."""

from pathlib import Path

from pybernetes.services.proxy import snapshot

SEEN = snapshot.Observed(nodes={"node-1": "10.244.1.1"})


def test_a_table_from_before_a_reboot_is_ignored(tmp_path: Path) -> None:
    snapshot.save(tmp_path, SEEN)
    assert snapshot.load(tmp_path).nodes == SEEN.nodes
    file = tmp_path / snapshot.FILE_NAME
    file.write_text(file.read_text().replace(snapshot.BOOT_ID.read_text().strip(), "earlier"))
    assert snapshot.load(tmp_path) is None


def test_a_table_without_a_boot_id_is_loaded(tmp_path: Path) -> None:
    (tmp_path / snapshot.FILE_NAME).write_text('{"nodes": {"node-1": "10.244.1.1"}}')
    assert snapshot.load(tmp_path) == SEEN
