"""The files in /proc that a container gets in place of the host's. Source: proc(5)."""

import os
import re

from .credentials import Credentials
from .root import SHARED_WITH_HOST, Root
from .thread import Thread

SUBSTITUTED = re.compile(rb"/proc/(?:\d+/task/)?(\d+)/(status|mountinfo|mounts|loginuid)")


def substitute(root: Root, thread: Thread, path: bytes) -> bytes:
    """Return the content of such a file; empty for any other."""
    if path == b"/proc/sys/kernel/hostname":
        return root.hostname + b"\n"
    found = SUBSTITUTED.fullmatch(path)
    if not (found and (process := thread.all.get(int(found[1])))):
        return b""
    with open(
        f"/proc/{process.tid}/{found[2].decode().replace('mounts', 'mountinfo')}", "rb"
    ) as file:
        text = file.read()
    if found[2] == b"status":
        return _status(text, process.credentials)
    if found[2] == b"loginuid":  # PAM gives up if root cannot write it
        return text
    rows = _mounts(root, [line.split() for line in text.splitlines()])
    if found[2] == b"mounts":
        rows = [[row[-2], row[4], row[-3], row[5], b"0", b"0"] for row in rows]
    return b"".join(b" ".join(row) + b"\n" for row in rows)


def _status(text: bytes, user: Credentials) -> bytes:
    sets = user.inheritable, user.permitted, user.effective, user.bounding, user.ambient
    values = {
        b"Uid": b"%d\t%d\t%d\t%d" % user.uids,
        b"Gid": b"%d\t%d\t%d\t%d" % user.gids,
        b"Groups": b" ".join(b"%d" % each for each in user.groups) + b" ",
        b"NoNewPrivs": b"%d" % user.no_new_privileges,
        **{
            b"Cap" + x: b"%016x" % y
            for x, y in zip(b"Inh Prm Eff Bnd Amb".split(), sets, strict=True)
        },
    }
    lines = (line.partition(b":\t") for line in text.splitlines())
    return b"".join(key + tab + values.get(key, value) + b"\n" for key, tab, value in lines)


def _mounts(root: Root, hosts: list[list[bytes]]) -> list[list[bytes]]:
    """Return the host's rows of mountinfo that the container sees, and one for each own mount."""
    by_path = {row[4].rstrip(b"/"): row for row in hosts}
    rows = [row for row in hosts if root.on_host(row[4].rstrip(b"/")) == row[4]]
    first_id = max(int(row[0]) for row in hosts) + 1
    for number, (target, source) in enumerate(root.mounts.items(), first_id):
        if target in SHARED_WITH_HOST or target == source:
            continue
        top = source = _escaped(source)
        while top and top not in by_path:
            top = top.rpartition(b"/")[0]
        host, options = by_path.get(top, hosts[0]), b"ro" if root.is_read_only(target) else b"rw"
        inside = os.path.normpath(host[3].rstrip(b"/") + b"/" + source[len(top) + 1 :])
        row = [b"%d" % number, *host[1:3], inside, _escaped(target) or b"/", options, *host[-4:]]
        rows.insert(len(rows) if target else 0, row)
    return rows


def _escaped(path: bytes) -> bytes:
    return re.sub(rb"[\s\\]", lambda found: b"\\%03o" % found[0][0], path)
