"""Directories that pass an ACL and a group on to their new files, as a team's home may."""

import errno
import os
import stat
from pathlib import Path

import pytest

from pybernetes.linux.xattrs import DEFAULT_ACL

TEAM_GID = 4321
TEAM_ACL = bytes.fromhex(
    "02000000"  # the version
    "01000700ffffffff"  # user::rwx
    "02000700d2040000"  # user:1234:rwx
    "04000500ffffffff"  # group::r-x
    "10000700ffffffff"  # mask::rwx
    "20000000ffffffff"  # other::---
)


def share_with_colleagues(directory: Path) -> None:
    """Give a directory a default ACL and the setgid bit, and as root also another group."""
    try:
        os.setxattr(directory, DEFAULT_ACL, TEAM_ACL)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        pytest.skip("the file system has no ACLs")
    if os.geteuid() == 0:
        os.chown(directory, -1, TEAM_GID)
    directory.chmod(directory.stat().st_mode | stat.S_ISGID)
