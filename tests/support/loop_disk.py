"""An ext4 file system in an image file, for tests that freeze it. Needs root and a loop device."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .small_disk import CLUSTER_MIB

FROZEN_MAX_S = 300
FREEZER = """
trap '' HUP INT TERM PIPE
fsfreeze --freeze "$1" || exit
echo frozen
timeout "$2" cat
fsfreeze --unfreeze "$1"
"""
"""Thaws when its standard input closes, which happens even if its caller is killed.

The timeout is for a caller that cannot exit, because one of its threads waits for the disk.
"""


@contextmanager
def loop_disk(directory: Path, size_mib: int = CLUSTER_MIB) -> Iterator[Path]:
    """Mount a new file system at a new directory for the duration of the context."""
    directory.mkdir()
    image = directory.with_name(f"{directory.name}.img")
    try:
        # No blocks are reserved for root, so that the disk is equally full for everybody.
        mkfs = ["mkfs.ext4", "-q", "-m0", "-Jsize=16", "-Elazy_journal_init=1"]
        subprocess.run([*mkfs, image, f"{size_mib}M"], check=True, capture_output=True)
        subprocess.run(["mount", "-o", "loop", image, directory], check=True)
    finally:
        image.unlink(missing_ok=True)  # the loop device holds it until the unmount
    try:
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


@contextmanager
def frozen(disk: Path) -> Iterator[None]:
    """Block every write to a `loop_disk` for the duration of the context."""
    assert disk.is_mount(), f"{disk} is part of another file system"
    command = ["sh", "-c", FREEZER, "sh", str(disk), str(FROZEN_MAX_S)]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, start_new_session=True) as freezer:
        assert freezer.stdout is not None
        assert freezer.stdout.readline() == b"frozen\n", f"cannot freeze {disk}"
        yield
