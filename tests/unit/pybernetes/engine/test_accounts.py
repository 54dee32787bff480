"""Reading an image's users and groups."""

import os

import pytest

from pybernetes.engine.accounts import GroupEntry, PasswdEntry, read_group, read_passwd


def test_comments_and_malformed_lines_are_skipped(tmp_path):
    lines = ["#old:x:1:1::/:", "", "+::::::", "odd:x:²:1", "short:x:7:8", " app:x:9:9::/app\r"]
    (tmp_path / "passwd").write_text("\n".join(lines))
    users = [PasswdEntry("short", 7, 8, ""), PasswdEntry("app", 9, 9, "/app")]
    assert read_passwd(str(tmp_path / "passwd")) == users


def test_group_has_its_members(tmp_path):
    (tmp_path / "group").write_text("logs:x:55:app,root\n")
    assert read_group(str(tmp_path / "group")) == [GroupEntry("logs", 55, ["app", "root"])]


def test_only_a_regular_file_is_read(tmp_path):
    os.mkfifo(tmp_path / "fifo")
    assert [read_passwd(str(tmp_path / name)) for name in ("fifo", "missing", "")] == [[], [], []]


def test_a_huge_file_is_refused(tmp_path):
    with (tmp_path / "passwd").open("w") as file:
        file.truncate(1 << 30)
    with pytest.raises(OSError, match="passwd of the image has more than 10 MiB"):
        read_passwd(str(tmp_path / "passwd"))
