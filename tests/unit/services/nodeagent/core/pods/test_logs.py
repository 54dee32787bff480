"""Log selection by timestamps, sinceTime and limitBytes."""

from datetime import UTC, datetime, timedelta

from pybernetes.services.nodeagent.core.pods.logs import Piece, Selection

NOW = datetime(2026, 1, 1, tzinfo=UTC)


def pieces(*texts: bytes) -> list[Piece]:
    return [Piece(f"2026-01-01T00:00:0{i}.000000000Z", text) for i, text in enumerate(texts)]


def take(selection: Selection, *texts: bytes) -> bytes:
    return b"".join(selection.take(chunk) for chunk in pieces(*texts))


def test_timestamps_are_added_only_at_the_start_of_a_line() -> None:
    assert take(Selection(with_times=True), b"a", b"b\n") == b"2026-01-01T00:00:00.000000000Z ab\n"


def test_since_time_and_limit_bytes_are_applied() -> None:
    since = NOW + timedelta(seconds=1)
    assert take(Selection(since=since), b"a\n", b"b\n", b"c\n") == b"b\nc\n"
    limited = Selection(bytes_left=3)
    assert take(limited, b"a\n", b"b\n", b"c\n") == b"a\nb"
    assert limited.is_full
