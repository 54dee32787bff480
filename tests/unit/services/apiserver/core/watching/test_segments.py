"""Segments: entries sorted by key, from which list responses are joined."""

import gzip
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.services.apiserver.core.watching import deflate
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.segments import Segments
from pybernetes.services.apiserver.wire.encoding import STORED_JSON

KEYS = st.tuples(st.sampled_from(["a", "ab", "b"]), st.integers(0, 40)).map(
    lambda pair: f"/registry/pods/{pair[0]}/{pair[1]:02}"
)


def no_fields(tree: object) -> Mapping[str, str]:
    return {}


def entry(key: str, revision: int = 1) -> Entry:
    return Entry(key, key.split("/")[-2], b'{"k":"%b"}' % key.encode(), revision, no_fields)


def keys_below(segments: Segments, prefix: str, after: str = "") -> list[str]:
    return [each.key for segment in segments.below(prefix, after) for each in segment.entries]


@pytest.mark.core
@given(
    st.lists(KEYS, max_size=60),
    st.lists(st.tuples(st.booleans(), KEYS), max_size=120),
    st.sampled_from(["/registry/pods/", "/registry/pods/a/", "/registry/pods/ab/", "/x/"]),
    st.one_of(st.just(""), KEYS),
)
def test_puts_and_removes_match_a_sorted_model(
    first: list[str], writes: list[tuple[bool, str]], prefix: str, after: str
) -> None:
    segments = Segments([entry(key) for key in first], length=4)
    model = dict.fromkeys(first, 1)
    for number, (is_put, key) in enumerate(writes, 2):
        if is_put:
            previous = segments.put(entry(key, number))
            assert (previous.revision if previous else None) == model.get(key)
            model[key] = number
        else:
            removed = segments.remove(key)
            assert (removed.revision if removed else None) == model.pop(key, None)
    expected = sorted(key for key in model if key.startswith(prefix) and key > after)
    assert keys_below(segments, prefix, after) == expected
    assert segments.count(prefix) == len([key for key in model if key.startswith(prefix)])
    assert len(segments) == len(model)
    for key in {*first, *model, "/registry/pods/a/", "/registry/pods/c/1"}:
        only = segments.snapshot().at(key)
        assert (only.revision if only else None) == model.get(key)


def test_list_in_progress_is_isolated_from_writes() -> None:
    segments = Segments([entry(f"/registry/pods/a/{n:03}") for n in range(300)])
    snapshot = list(segments.below("/registry/pods/"))
    before = [segment.joined(STORED_JSON) for segment in snapshot]
    for n in range(0, 300, 2):
        segments.remove(f"/registry/pods/a/{n:03}")
    assert [segment.joined(STORED_JSON) for segment in snapshot] == before
    assert segments.count("/registry/pods/") == 150


def test_only_the_segment_that_changed_is_deflated_again() -> None:
    segments = Segments([entry(f"/registry/pods/a/{n:03}") for n in range(300)])
    before = [segment.deflated(STORED_JSON) for segment in segments.below("/registry/")]
    segments.put(entry("/registry/pods/a/299", 7))
    after = [segment.deflated(STORED_JSON) for segment in segments.below("/registry/")]
    assert [one is other for one, other in zip(before, after, strict=True)] == [True, True, False]


def test_total_size_is_known_without_joining_segments() -> None:
    (segment,) = Segments([entry("/registry/pods/a/1"), entry("/registry/pods/a/2")]).below("/")
    announced = segment.size(STORED_JSON)
    assert announced == len(segment.joined(STORED_JSON))


@given(st.lists(st.binary(max_size=400), max_size=6))
def test_separately_deflated_pieces_join_into_one_gzip_stream(pieces: list[bytes]) -> None:
    compressed = b"".join(deflate.joined([deflate.piece(chunk) for chunk in pieces]))
    assert gzip.decompress(compressed) == b"".join(pieces)
