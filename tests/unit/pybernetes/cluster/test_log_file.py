"""Logs of a cluster's processes: bounded, and safe to read."""

import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.cluster.log_file import SIZE_BYTES_MAX
from tests.support.small_disk import small_disk

PRELUDE = """
import sys
from pathlib import Path
from pybernetes.cluster.programs import write_to
from pybernetes.logs import get_logger
log = Path(sys.argv[1])
write_to(log)
"""


def run(program: str, log: Path) -> None:
    subprocess.run([sys.executable, "-c", PRELUDE + program, log], check=True)


def test_a_log_rotates_without_losing_a_line_and_keeps_one_old_file(tmp_path):
    run("for i in range(25_000): print(i, 'x' * 1_000)", tmp_path / "a.log")
    old = tmp_path / "a.log.1"
    new = tmp_path / "a.log"
    assert set(tmp_path.iterdir()) == {old, new}
    assert SIZE_BYTES_MAX <= old.stat().st_size < SIZE_BYTES_MAX + 2_000
    numbers = [int(line.split()[0]) for line in (old.read_text() + new.read_text()).splitlines()]
    assert numbers == list(range(numbers[0], 25_000))
    assert new.stat().st_mode & 0o777 == 0o600


@pytest.mark.core
def test_control_characters_from_clients_are_escaped(tmp_path):
    run(r"get_logger('t').info('denied', user='a\x1b[2J\r\x9bb\nlevel=info')", tmp_path / "a.log")
    (line,) = (tmp_path / "a.log").read_text().splitlines()
    assert line.isprintable()
    assert line.endswith(r'user="a\x1b[2J\r\x9bb\nlevel=info"')


@pytest.mark.needs("root")
def test_lines_dropped_on_a_full_disk_are_reported_in_the_log(tmp_path):
    program = """
junk = log.with_name("junk")
junk.write_bytes(bytes(2**20))
print("dropped")
junk.unlink()
print("kept")
"""
    with small_disk(tmp_path / "disk", 1) as disk:
        run(program, disk / "a.log")
        assert (disk / "a.log").read_text() == (
            "\n8 bytes of log lost: No space left on device\nkept\n"
        )
