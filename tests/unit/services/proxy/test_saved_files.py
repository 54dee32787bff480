"""The proxy's files are written in the background."""

from pathlib import Path

from pybernetes.services.proxy.saved_files import SavedFiles


async def test_queued_changes_of_a_file_add_up(tmp_path: Path) -> None:
    path = tmp_path / "proxy" / "file"
    files = SavedFiles()
    files.replace(path, b"old")
    files.delete(path)
    files.replace(path, b"a")
    files.append(path, b"b")
    assert not path.exists()
    await files.flush()
    files.append(path, b"c")
    files.append(path, b"d")
    await files.flush()
    assert path.read_bytes() == b"abcd"


async def test_a_failed_write_leaves_no_outdated_file(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"outdated")
    files = SavedFiles()
    (tmp_path / "file.partial").mkdir()
    files.replace(path, b"new")
    await files.flush()
    files.append(path, b" and more")
    await files.flush()
    assert files.has_failed(path)
    assert not path.exists()

    (tmp_path / "file.partial").rmdir()
    files.replace(path, b"new")
    await files.flush()
    assert not files.has_failed(path)
    assert path.read_bytes() == b"new"
