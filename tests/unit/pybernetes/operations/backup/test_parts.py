"""Generated volumes and layers come out of an archive's parts as they went in."""

import os
import random
import stat
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

from pybernetes.cluster.spec import ClusterError
from pybernetes.engine.host import tree_stream
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.host.tree_stream import FileChunk, FileHeader
from pybernetes.engine.images.pack import pack_layer
from pybernetes.engine.images.unpack_client import UNPACK
from pybernetes.linux.xattrs import ACCESS_ACL, DEFAULT_ACL
from pybernetes.operations.backup import parts

NAMES = (b"a", b"-rf", b"two words", b"new\nline", b"\xff\xfe", b"x" * 255, "é".encode(), b"...")
KINDS = ("file", "file", "sparse", "directory", "directory", "symlink", "hard link", "fifo")
VOLUMES = Path("nodes/node-2/local-volumes")


def fill(directory: bytes, rng: random.Random, files: list[bytes], depth: int = 0) -> None:
    for name in rng.sample(NAMES, rng.randrange(3 if depth else 6, 7) * (depth < 3)):
        path = os.path.join(directory, name)
        kind = rng.choice(KINDS)
        if kind == "directory":
            os.mkdir(path)
            fill(path, rng, files, depth + 1)
        elif kind == "symlink":
            os.symlink(rng.choice((b"/etc", b"../..", b"\xff" * 300)), path)
        elif kind == "hard link" and files:
            os.link(rng.choice(files), path)
        elif kind == "fifo":
            os.mkfifo(path)
        else:
            with open(path, "wb") as file:
                file.seek(rng.randrange(3 << 20) * (kind == "sparse"))
                file.write(rng.randbytes(rng.choice((0, 1, 511, 512, 70_000))))
                file.truncate(file.tell() + rng.randrange(1 << 20) * (kind == "sparse"))
            files.append(path)
        if os.geteuid() == 0:
            os.lchown(path, rng.choice((0, 999, 3_000_000)), rng.choice((0, 65534)))
        if kind != "symlink":
            os.chmod(path, rng.choice((0o4755, 0o2770, 0o1777, 0o700)))
        os.utime(path, (0, rng.randrange(1 << 31)), follow_symlinks=False)


def described(root: Path, *, holes: bool) -> dict[Path, object]:
    found: dict[Path, object] = {}
    for directory, names, files in os.walk(root):
        for path in (Path(directory, name) for name in (*names, *files)):
            info = path.lstat()
            content = path.read_bytes() if stat.S_ISREG(info.st_mode) else None
            found[path.relative_to(root)] = (
                info.st_mode,
                info.st_uid,
                info.st_gid,
                int(info.st_mtime),
                info.st_nlink,
                path.readlink() if path.is_symlink() else hash(content),
                holes and content is not None and info.st_blocks * 512 < info.st_size // 2,
            )
    return found


def unpack(frames, data_dir: Path) -> list[str]:
    data_dir.mkdir()
    places: dict[str, list[tuple[int, int]]] = {}
    with (data_dir.parent / "archive").open("w+b", buffering=0) as file:
        for part, frame in frames:
            places.setdefault(part, []).append((file.tell(), file.write(frame)))
        return parts.unpack(["volumes"], data_dir, file, places)


@pytest.mark.core
def test_volumes_survive(tmp_path: Path) -> None:
    for seed in range(20):
        (volume := tmp_path / "a" / VOLUMES / f"pv-{seed}").mkdir(parents=True)
        fill(bytes(volume), random.Random(seed), [])
    assert unpack(parts.pack("volumes", tmp_path / "a"), tmp_path / "b") == []
    before, after = (described(tmp_path / each / VOLUMES, holes=True) for each in "ab")
    assert after == before
    assert len(before) > 300


@pytest.mark.core
@pytest.mark.needs("setfacl")
def test_volumes_do_not_inherit_a_default_acl(tmp_path: Path) -> None:
    volume = tmp_path / "a" / VOLUMES / "pv"
    volume.mkdir(parents=True)
    (volume / "file").touch()
    subprocess.run(["setfacl", "-d", "-m", "u:1234:rwx", tmp_path], check=True)
    assert unpack(parts.pack("volumes", tmp_path / "a"), tmp_path / "b") == []
    copy = tmp_path / "b" / VOLUMES / "pv"
    for path in (copy, copy / "file"):
        assert {ACCESS_ACL, DEFAULT_ACL}.isdisjoint(os.listxattr(path))


@pytest.mark.core
@pytest.mark.parametrize("changed", ["a", "z", "."])
def test_a_change_by_any_process_fails_the_save(tmp_path: Path, changed: str) -> None:
    (volume := tmp_path / VOLUMES / "pv").mkdir(parents=True)
    (volume / "a").write_bytes(os.urandom((parts.COMPRESSION_THREADS + 3) * parts.FRAME_BYTES))
    (volume / "z").touch()
    next(frames := parts.pack("volumes", tmp_path))  # the full pipe holds it within `a`
    if changed == ".":
        (volume / "z").unlink()
    else:
        (volume / changed).chmod(0o600)
    with pytest.raises(ClusterError, match=f"'{volume / changed}': a process that was not paused"):
        list(frames)


COPY_AS_OWNER = """
import os, pathlib
from pybernetes.engine.host import tree_reader, tree_writer
from pybernetes.linux import capabilities
capabilities.keep_now(())
items = tree_reader.read_trees(pathlib.Path("a"), os.listdir("a"))
tree_writer.write_trees(pathlib.Path("b"), items)
"""


@pytest.mark.needs("root")
def test_the_owner_copies_what_nobody_may_read(tmp_path: Path) -> None:
    for name in "ab":
        (tmp_path / name).mkdir()
    for seed in range(5):
        (volume := tmp_path / "a" / str(seed)).mkdir()
        fill(bytes(volume), rng := random.Random(seed), [])
        for path in map(volume.joinpath, described(volume, holes=False)):
            os.lchown(path, 0, 0)
            if not path.is_symlink():
                path.chmod(rng.choice((0, 0o100, 0o200, 0o444, 0o4055)))
    before = described(tmp_path / "a", holes=True)
    subprocess.run((sys.executable, "-c", COPY_AS_OWNER), cwd=tmp_path, check=True)
    assert [described(tmp_path / each, holes=True) for each in "ab"] == [before, before]


@pytest.mark.core
def test_an_entry_that_cannot_be_saved_is_named(tmp_path: Path) -> None:
    deepest = tmp_path.joinpath(VOLUMES, "pv", *"d" * (tree_stream.DEPTH_MAX + 1))
    deepest.mkdir(parents=True)
    with pytest.raises(ClusterError) as caught:
        list(parts.pack("volumes", tmp_path))
    assert f"'{deepest}': directories are nested more than" in str(caught.value)


@pytest.mark.needs("root")
@pytest.mark.parametrize("seed", range(3))
def test_layers_survive(tmp_path: Path, seed: int) -> None:
    for name in "ab":
        (tmp_path / name).mkdir()
    fill(bytes(tmp_path / "a"), random.Random(seed), [])
    tar = b"".join(pack_layer(tmp_path / "a", REAL_OWNERS))
    command = (sys.executable, "-c", UNPACK, tmp_path / "b", str(1 << 40), "")
    subprocess.run(command, input=tar, check=True, capture_output=True)
    assert described(tmp_path / "b", holes=False) == described(tmp_path / "a", holes=False)


def entry(depth: int, name: bytes, kind: int = stat.S_IFREG, **fields) -> FileHeader:
    return FileHeader(depth, name, kind | 0o700, 0, 0, (0, 0), **fields)


def frame(*values: object) -> bytes:
    return b"".join(parts.compress([msgspec.msgpack.encode(values)]))


@pytest.mark.core
@pytest.mark.parametrize(
    ("records", "cause"),
    [
        ([entry(1, b"../../../../escaped")], "leaves its directory"),
        ([entry(1, b"..", stat.S_IFDIR)], "leaves its directory"),
        ([entry(1, b"up", stat.S_IFLNK, target=b"../../../.."), entry(2, b"escaped")], "no dir"),
        ([entry(1, b"up", stat.S_IFLNK, target=b"../../../../escaped"), entry(1, b"up")], "exists"),
        ([entry(0, b"other", stat.S_IFLNK, target=b"/")], "is not a directory"),
        ([entry(1, b"file", size=1), FileChunk(1, b"x")], "data outside a file"),
        ([entry(1, b"file", size=1 << 63)], "damaged"),
        (["text"], "damaged"),
    ],
)
def test_invalid_records_are_refused(tmp_path: Path, records, cause: str) -> None:
    frames = [("volumes-1", frame(entry(0, b"pv", stat.S_IFDIR), *records))]
    with pytest.raises(ClusterError, match=f"cannot unpack the volumes: .*{cause}"):
        unpack([*frames, ("volume-bytes", frame(0))], tmp_path / "copy")
    assert not list(tmp_path.rglob("escaped"))


@pytest.mark.core
def test_a_frame_cannot_fill_the_memory(tmp_path: Path) -> None:
    with pytest.raises(ClusterError, match="incomplete or too large"):
        unpack([("volume-bytes", frame(bytes(65 << 20)))], tmp_path / "copy")
