"""A file that cannot be examined does not count as missing."""

import os
from pathlib import Path

import pytest

from pybernetes.linux import presence

TESTS = (presence.exists, presence.is_file, presence.is_dir)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("file", [True, True, False]),
        (".", [True, False, True]),
        ("fifo", [True, False, False]),
        ("link", [True, True, False]),
        ("missing", [False] * 3),
        ("file/below", [False] * 3),
        ("loop", [False] * 3),
        ("with\0nul", [False] * 3),
    ],
)
def test_the_type_of_a_file_is_found(tmp_path: Path, name: str, expected: list[bool]) -> None:
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "fifo")
    (tmp_path / "link").symlink_to("file")
    (tmp_path / "loop").symlink_to("loop")
    assert [test(tmp_path / name) for test in TESTS] == expected


@pytest.mark.parametrize("test", TESTS)
def test_any_other_error_is_raised(tmp_path: Path, test) -> None:
    with pytest.raises(OSError, match="File name too long"):
        test(tmp_path / ("x" * 300))
