"""A recursive removal deletes all of a tree, and nothing outside it."""

import os
import random
import re
from pathlib import Path

import pytest

from pybernetes.linux import mounting, namespaces
from pybernetes.linux.removal import ForeignMountError, remove_tree, require_no_mounts
from tests.support.rootless_user import NOBODY

pytestmark = pytest.mark.invariant


@pytest.fixture
def share(tmp_path):
    (tmp_path / "share/sub").mkdir(parents=True)
    (tmp_path / "share/sub/data").write_text("precious")
    (tmp_path / "share").chmod(0o555)
    return tmp_path / "share"


def is_untouched(share):
    return (share / "sub/data").read_text() == "precious" and share.stat().st_mode & 0o777 == 0o555


def grow_tree(top, rng, link_target):
    """Create a random tree; return its directories, parents first."""
    top.mkdir()
    directories = [top]
    for number in range(30):
        directory = rng.choice(directories) / f"entry {number}"
        directory.mkdir()
        directories.append(directory)
    for directory in directories:
        (directory / "file").touch()
        (directory / "link").symlink_to(link_target)
    return directories


@pytest.mark.needs("root", "namespaces")
@pytest.mark.parametrize("seed", range(12))
def test_bind_mount_anywhere_is_named_and_keeps_its_files(tmp_path, share, seed):
    rng = random.Random(seed)
    top = tmp_path / "top"
    directory = rng.choice(grow_tree(top, rng, share))
    mounts = [(share, directory), (share, top), (share / "sub/data", directory / "file")]
    source, target = mounts[seed % len(mounts)]
    mounting.mount(str(source), target, flags=mounting.MS.BIND)
    try:
        for refusing in (require_no_mounts, remove_tree):
            with pytest.raises(ForeignMountError, match=re.escape(f"mounted on {target}.")):
                refusing(top)
    finally:
        mounting.unmount(target)
    remove_tree(top)
    assert [*tmp_path.iterdir()] == [share]
    assert is_untouched(share)


def test_symlink_is_removed_and_not_followed(tmp_path, share):
    (tmp_path / "link").symlink_to(share)
    remove_tree(tmp_path / "link")
    remove_tree(tmp_path / "link")
    assert [*tmp_path.iterdir()] == [share]
    assert is_untouched(share)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_owner_removes_directories_of_any_mode(tmp_path):
    def grow_and_remove():
        os.chdir(tmp_path)
        if os.geteuid() == 0:
            os.setuid(NOBODY)
        rng = random.Random(1)
        for directory in reversed(grow_tree(Path("top"), rng, "nowhere")):
            directory.chmod(rng.randrange(0o1000))
        remove_tree("top")

    tmp_path.chmod(0o777)
    assert namespaces.succeeds(grow_and_remove)
    assert [*tmp_path.iterdir()] == []


@pytest.mark.core
def test_tree_may_be_deeper_than_the_limits_of_paths_and_recursion(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for _ in range(1_500):
        os.mkdir("deeper")
        os.chdir("deeper")
    os.chdir(tmp_path)
    remove_tree("deeper")
    assert [*tmp_path.iterdir()] == []
