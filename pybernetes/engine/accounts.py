"""Reads an image's /etc/passwd and /etc/group. Source: passwd(5), group(5), moby/sys/user."""

import errno
import os
from collections.abc import Iterator
from typing import NamedTuple

from pybernetes.formats.proc_files import is_number

FILE_BYTES_MAX = 10 << 20
"""The largest file that is read, so that an image cannot exhaust the node agent's memory."""


class PasswdEntry(NamedTuple):
    """A user of an image."""

    name: str
    uid: int
    gid: int
    home: str


class GroupEntry(NamedTuple):
    """A group of an image."""

    name: str
    gid: int
    members: list[str]


def read_passwd(path: str) -> list[PasswdEntry]:
    """Return the users in a file, without those whose IDs are not numbers. Raises OSError."""
    return [
        PasswdEntry(name, int(uid), int(gid), home)
        for name, _password, uid, gid, _comment, home in _read_rows(path, field_count=6)
        if is_id(uid) and is_id(gid)
    ]


def read_group(path: str) -> list[GroupEntry]:
    """Return the groups in a file, without those whose ID is not a number. Raises OSError."""
    return [
        GroupEntry(name, int(gid), members.split(","))
        for name, _password, gid, members in _read_rows(path, field_count=4)
        if is_id(gid)
    ]


def is_id(text: str) -> bool:
    """Return whether a user or group is given as a number, and not as a name."""
    return is_number(text)


def _read_rows(path: str, *, field_count: int) -> Iterator[list[str]]:
    """Yield the first fields of each line. Those that a line lacks are empty."""
    if not os.path.isfile(path):  # opening a FIFO would block
        return
    if os.path.getsize(path) > FILE_BYTES_MAX:
        text = f"{os.path.basename(path)} of the image has more than {FILE_BYTES_MAX >> 20} MiB"
        raise OSError(errno.EFBIG, text)
    with open(path, encoding="utf-8", errors="replace", newline="\n") as file:
        for line in map(str.strip, file):
            if ":" in line and not line.startswith("#"):
                padded = line + ":" * field_count
                yield padded.split(":")[:field_count]
