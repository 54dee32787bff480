"""Rotation and retention of the audit log."""

import fcntl
import gzip
from datetime import timedelta
from pathlib import Path

from pybernetes.component.clock import FakeClock
from pybernetes.services.apiserver.filters.audit.log_file import LogFile, encode


def log_file(tmp_path: Path, clock: FakeClock, **changes: int) -> LogFile:
    return LogFile(
        str(tmp_path / "logs" / "audit.log"),
        clock,
        bytes_max=changes.get("bytes_max", 20),
        age_max=timedelta(days=changes.get("days_max", 0)),
        backups_max=changes.get("backups_max", 0),
        compresses=bool(changes.get("compresses")),
    )


def files(tmp_path: Path) -> list[str]:
    return sorted(each.name for each in (tmp_path / "logs").iterdir())


async def test_full_log_file_is_rotated(tmp_path: Path) -> None:
    clock = FakeClock()
    log = log_file(tmp_path, clock, backups_max=1)
    for number in range(3):
        log.write(encode([{"event": number}]))
        clock.advance(1)
    await log.close()
    assert files(tmp_path) == ["audit-2026-01-01T00-00-02.000.log", "audit.log"]
    assert (tmp_path / "logs" / "audit.log").read_text() == '{"event":2}\n'


async def test_rotated_files_are_compressed_and_expire(tmp_path: Path) -> None:
    clock = FakeClock()
    log = log_file(tmp_path, clock, days_max=1, compresses=1)
    log.write(encode([{"event": 0}, {"event": 1}]))
    log.write(encode([{"event": 2}]))
    [old, _] = files(tmp_path)
    assert gzip.decompress((tmp_path / "logs" / old).read_bytes()).count(b"\n") == 2
    clock.advance(2 * 24 * 3600)
    log.write(encode([{"event": 3}]))
    await log.close()
    assert old not in files(tmp_path)


async def test_reopened_log_is_appended_to(tmp_path: Path) -> None:
    for _ in range(2):
        log = log_file(tmp_path, FakeClock(), bytes_max=0)
        log.write(encode([{"event": 0}]))
        await log.close()
    assert (tmp_path / "logs" / "audit.log").read_text().count("\n") == 2


async def test_a_writer_that_hangs_with_the_lock_only_delays_rotation(tmp_path: Path) -> None:
    log = log_file(tmp_path, FakeClock())
    path = tmp_path / "logs" / "audit.log"
    with path.open() as hung:
        fcntl.flock(hung, fcntl.LOCK_EX)
        for number in range(3):
            log.write(encode([{"event": number}]))
    log.write(encode([{"event": 3}]))
    await log.close()
    logs = [(path.parent / name).read_text() for name in files(tmp_path)]
    assert logs == ['{"event":0}\n{"event":1}\n{"event":2}\n', '{"event":3}\n']


async def test_a_writer_that_hangs_while_rotating_blocks_nobody(tmp_path: Path) -> None:
    log = log_file(tmp_path, FakeClock())
    path = tmp_path / "logs" / "audit.log"
    with path.open() as hung:
        fcntl.flock(hung, fcntl.LOCK_EX)
        rotated = path.rename(path.with_suffix(".old"))
        log.write(encode([{"event": 0}]))
    await log.close()
    assert (rotated.read_text(), path.read_text()) == ("", '{"event":0}\n')
