import pytest

from pybernetes.services.store.core.compaction import (
    HOUR_S,
    REVISION_INTERVAL_S,
    KeepAll,
    KeepRevisions,
    KeepTime,
    compaction,
    parse_duration,
)


def test_revision_mode_retains_the_newest_revisions() -> None:
    policy = KeepRevisions(1_000)
    policy.observe(0, 5_000)
    assert policy.due(1) == 0
    policy.observe(REVISION_INTERVAL_S, 6_000)
    assert policy.due(REVISION_INTERVAL_S) == 5_000
    assert policy.due(REVISION_INTERVAL_S + 1) == 0
    policy.observe(REVISION_INTERVAL_S * 2, 6_500)
    assert policy.due(REVISION_INTERVAL_S * 2) == 5_500


def test_revision_mode_does_not_compact_below_the_retention() -> None:
    policy = KeepRevisions(1_000)
    policy.observe(0, 1)
    policy.observe(REVISION_INTERVAL_S, 500)
    assert policy.due(REVISION_INTERVAL_S) == 0


@pytest.mark.parametrize("keep_s", [100.0, HOUR_S, 5 * HOUR_S])
def test_periodic_mode_retains_the_retention_period(keep_s: float) -> None:
    policy = KeepTime(keep_s)
    compactions: list[tuple[float, int]] = []
    step_s = keep_s / 200
    for step in range(1_000):
        now_s = step * step_s
        policy.observe(now_s, int(now_s))  # the revision is the second in which it was written
        if revision := policy.due(now_s):
            compactions.append((now_s, revision))
    assert len(compactions) >= 3
    interval_s = min(keep_s, HOUR_S)
    for now_s, revision in compactions:
        assert keep_s - 1 <= now_s - revision <= keep_s + 2 * interval_s
    assert compactions[0][0] >= keep_s


def test_new_leader_compacts_from_samples_taken_as_follower() -> None:
    policy = KeepTime(100)
    for now_s in range(0, 301, 5):
        policy.observe(now_s, now_s + 1)
    assert 190 <= policy.due(301) <= 201


@pytest.mark.parametrize(
    ("mode", "retention", "kind"),
    [
        ("periodic", "0", KeepAll),
        ("periodic", "0s", KeepAll),
        ("periodic", "1", KeepTime),
        ("periodic", "1h30m", KeepTime),
        ("revision", "1000", KeepRevisions),
        ("revision", "0", KeepAll),
    ],
)
def test_etcd_flags_select_the_policy(mode: str, retention: str, kind: type) -> None:
    assert type(compaction(mode, retention)) is kind


def test_bare_periodic_retention_is_in_hours() -> None:
    policy = compaction("periodic", "1")
    policy.observe(0, 7)
    for now_s in range(360, int(HOUR_S) + 1, 360):
        policy.observe(now_s, 8)
    assert policy.due(HOUR_S) == 7


@pytest.mark.parametrize(
    ("mode", "retention"),
    [
        ("hourly", "1"),
        ("periodic", "1d"),
        ("periodic", "-1h"),
        ("periodic", ""),
        ("revision", "1h"),
    ],
)
def test_invalid_compaction_flags_are_rejected(mode: str, retention: str) -> None:
    with pytest.raises(ValueError, match="--auto-compaction"):
        compaction(mode, retention)


@pytest.mark.parametrize(
    ("text", "seconds"), [("300ms", 0.3), ("10s", 10), ("1h30m", 5_400), ("1.5h", 5_400)]
)
def test_go_durations_are_parsed(text: str, seconds: float) -> None:
    assert parse_duration(text) == pytest.approx(seconds)
