from pathlib import Path

from pybernetes.cluster import backup_history
from pybernetes.cluster.backup_history import History
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.operations.backup import replacing, retention

PREFIX = "pybernetes-m1-0123456789ab-"


def archive(day, prefix=PREFIX):
    return f"{prefix}202601{day:02d}T000000Z.tar.gz"


def test_retention_deletes_only_its_own_oldest_archives_and_partial_files():
    others = [
        archive(1, "pybernetes-m1-"),
        archive(1, "pybernetes-m1-ba9876543210-"),
        archive(1) + ".keep",
        PREFIX + "notes.txt",
    ]
    partial = archive(2) + ".x1_y.partial"
    names = [*others, partial, *map(archive, (1, 2, 3, 4))]
    assert retention.expired(names, PREFIX, archive(4), 2) == [archive(2), archive(1), partial]


def test_retention_keeps_the_new_archive_after_the_clock_was_set_back():
    assert retention.expired([archive(1), archive(9)], PREFIX, archive(1), 1) == [archive(9)]


def test_backup_is_due_one_interval_after_the_last_one_per_destination():
    spec = ClusterSpec(Path("/c"), backup_to="/b", backup_interval="1m")
    last = "1970-01-01T00:16:40Z"  # Unix time 1000
    assert backup_history.due_s(spec, History(scheduled_time=last, scheduled_to="/b"), 1010) == 1060
    assert backup_history.due_s(spec, History(scheduled_time=last, scheduled_to="/b"), 500) == 500
    assert (
        backup_history.due_s(spec, History(scheduled_time=last, scheduled_to="/other"), 1010)
        == 1010
    )
    assert backup_history.due_s(spec, History(time=last), 1010) == 1010


def test_a_later_restore_of_an_older_backup_does_not_repeat_revisions():
    first = replacing.first_revision(9_000, now_s=1.8e9)
    writes_in_a_minute = 6_000_000
    assert replacing.first_revision(5, now_s=1.8e9 + 60) > first + writes_in_a_minute
    assert replacing.first_revision(first, now_s=0) > first
