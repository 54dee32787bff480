"""The lock with which commands take turns."""

import fcntl
import os
from contextlib import contextmanager

import pytest

from pybernetes.cluster import directory_lock
from pybernetes.cluster.errors import ClusterError


@contextmanager
def another_command(directory):
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)


def is_free(directory):
    try:
        with another_command(directory):
            return True
    except BlockingIOError:
        return False


def test_a_command_gives_up_on_a_lock_that_stays_taken(tmp_path):
    with another_command(tmp_path), pytest.raises(ClusterError, match="another command is"):
        directory_lock.acquire(tmp_path, wait_s=0.02)


def test_nested_blocks_share_the_lock_also_through_a_symlink(tmp_path):
    directory = tmp_path / "data"
    directory.mkdir()
    (tmp_path / "link").symlink_to(directory)
    with directory_lock.held(directory):
        with directory_lock.held(tmp_path / "link", wait_s=0):
            assert not is_free(directory)
        assert not is_free(directory)
    assert is_free(directory)


def test_only_directories_that_were_created_in_vain_are_removed(tmp_path):
    with directory_lock.held(tmp_path / "unused/data"):
        assert (tmp_path / "unused/data").stat().st_mode & 0o777 == 0o700
    with directory_lock.held(tmp_path / "used/data"):
        (tmp_path / "used/data/file").touch()
    (tmp_path / "given").mkdir()
    with directory_lock.held(tmp_path / "given"):
        pass
    assert sorted(os.listdir(tmp_path)) == ["given", "used"]


def test_a_file_is_refused(tmp_path):
    (tmp_path / "file").touch()
    with pytest.raises(ClusterError, match="is a file"):
        directory_lock.acquire(tmp_path / "file")
