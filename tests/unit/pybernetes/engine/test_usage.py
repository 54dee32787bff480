"""The disk usage of a directory."""

import os
from pathlib import Path

from pybernetes.engine.host.usage import of_directory


def test_directory_that_cannot_be_read_does_not_hide_the_rest(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(bytes(1 << 20))
    parent = os.open(tmp_path, os.O_DIRECTORY)
    for _ in range(20):  # longer than PATH_MAX
        os.mkdir("d" * 255, dir_fd=parent)
        child = os.open("d" * 255, os.O_DIRECTORY, dir_fd=parent)
        os.close(parent)
        parent = child
    os.close(parent)
    assert of_directory(tmp_path).bytes >= 1 << 20
