"""Copying the directory of a local PV."""

import os
import stat
from pathlib import Path

import pytest

from pybernetes.engine.host import file_worker, tree_stream
from pybernetes.linux import mounting

MIB = 1 << 20


@pytest.fixture
def source(tmp_path: Path) -> Path:
    (tmp_path / "source" / "sub").mkdir(parents=True)
    (tmp_path / "source" / "sub" / "file").write_text("data")
    return tmp_path / "source"


def copied(source: Path, parent: Path | None = None) -> Path:
    parent = parent or source.parent
    file_worker.copy(source, parent / ".target", parent / "target")
    return parent / "target"


def metadata(root: Path) -> dict[Path, tuple[int, ...]]:
    infos = {path.relative_to(root): path.lstat() for path in (root, *root.rglob("*"))}
    return {
        path: (info.st_mode, info.st_uid, info.st_gid, info.st_mtime_ns, info.st_nlink)
        for path, info in infos.items()
    }


def test_copy_keeps_owners_modes_times_links_and_special_files(source: Path) -> None:
    file = source / "sub" / "file"
    (source / "hard").hardlink_to(file)
    (source / "dangling").symlink_to("/no/such/file")
    os.mkfifo(source / "fifo")
    os.mknod(source / "socket", stat.S_IFSOCK | 0o600)
    if os.geteuid() == 0:
        os.chown(file, 999, 998)
    file.chmod(0o4750)
    source.chmod(0o2770)
    target = copied(source)
    assert metadata(target) == metadata(source)
    assert (target / "hard").read_text() == "data"
    assert not (target / "hard").samefile(file)


def test_copy_does_not_follow_symlinks(source: Path, tmp_path: Path) -> None:
    (tmp_path / "outside").mkdir(mode=0o750)
    (source / "link").symlink_to(tmp_path / "outside")
    before = metadata(tmp_path / "outside")
    assert (copied(source) / "link").readlink() == tmp_path / "outside"
    assert metadata(tmp_path / "outside") == before


def test_copy_keeps_holes(source: Path) -> None:
    with (source / "sparse").open("wb") as file:
        file.seek(4 * MIB)
        file.write(b"middle")
        file.truncate(8 * MIB)
    copy = copied(source) / "sparse"
    assert copy.read_bytes() == (source / "sparse").read_bytes()
    assert copy.stat().st_blocks <= (source / "sparse").stat().st_blocks


def test_copy_discards_what_an_interrupted_one_left(source: Path, tmp_path: Path) -> None:
    (tmp_path / ".target" / "stale").mkdir(parents=True)
    assert [each.name for each in copied(source).iterdir()] == ["sub"]


def test_failed_copy_leaves_nothing(source: Path, tmp_path: Path) -> None:
    source.joinpath(*"d" * (tree_stream.DEPTH_MAX + 1)).mkdir(parents=True)
    with pytest.raises(OSError, match="nested more than 256 deep"):
        copied(source)
    assert [*tmp_path.iterdir()] == [source]


@pytest.mark.needs("root")
def test_copy_does_not_start_on_a_disk_that_is_too_small(source: Path, tmp_path: Path) -> None:
    (source / "large").write_bytes(os.urandom(2 * MIB))
    (disk := tmp_path / "disk").mkdir()
    mounting.mount_memory(disk, f"size={MIB}")
    try:
        with pytest.raises(OSError, match=r"No space left on device: the copy needs \d+ bytes"):
            copied(source, disk)
    finally:
        mounting.unmount(disk)
