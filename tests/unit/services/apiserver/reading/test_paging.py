"""Pagination returns every object once, at one revision, despite concurrent writes."""

import asyncio
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pybernetes.machinery import labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Resource
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.history import TOTAL_BYTES_MAX, Budget
from pybernetes.services.apiserver.core.watching.segments import Segments
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.reading.paging import (
    NEWEST,
    OBJECTS_PER_YIELD,
    SNAPSHOTS_MAX,
    Snapshots,
    Token,
    expired_token_error,
    read_page,
)

PREFIX = "/registry/pods/"
PODS = Resource("", "v1", "Pod", "pods", namespaced=True)


def no_fields(tree: object) -> Mapping[str, str]:
    return {}


def entry(number: int) -> Entry:
    name = f"{number:03}"
    raw = b'{"metadata":{"name":"%b"}}' % name.encode()
    return Entry(f"{PREFIX}default/{name}", "default", raw, 1, no_fields)


@pytest.mark.core
@given(st.sets(st.integers(0, 99)), st.integers(1, 30), st.lists(st.integers(0, 99), max_size=30))
def test_pages_list_each_object_once_despite_concurrent_writes(
    numbers: set[int], limit: int, written: list[int]
) -> None:
    objects = Segments([entry(number) for number in numbers], length=4)
    snapshot = objects.snapshot()
    names: list[str] = []
    start = ""
    remaining = len(numbers)
    for round_number in range(200):
        result = asyncio.run(read_page(snapshot, PREFIX, Selection(), limit, start))
        names += [each.name for each in result.items]
        remaining -= len(result.items)
        assert result.remaining in (None, remaining)
        if not result.following:
            break
        start = Token.decode(Token(5, result.following).encode()).start
        if round_number < len(written):
            objects.remove(entry(written[round_number]).key)
            objects.put(entry(100 + written[round_number]))
    assert names == [f"{number:03}" for number in sorted(numbers)]


async def test_remaining_item_count_is_omitted_with_a_selector() -> None:
    objects = Segments([entry(number) for number in range(9)])
    filtered = await read_page(objects, PREFIX, Selection(namespace="default", name="003"), 1)
    assert ([each.name for each in filtered.items], filtered.remaining) == (["003"], None)
    assert (await read_page(objects, PREFIX, Selection(), 4)).remaining == 5


async def test_other_tasks_run_while_a_selector_examines_many_objects() -> None:
    objects = Segments([entry(number) for number in range(3 * OBJECTS_PER_YIELD)])
    selection = Selection(by_labels=labels.parse("!app"))
    listing = asyncio.create_task(read_page(objects.snapshot(), PREFIX, selection, 0))
    removed = 0
    while not listing.done():
        await asyncio.sleep(0)
        objects.remove(entry(999 - removed).key)
        removed += 1
    assert removed > 3
    assert len(listing.result().items) == 3 * OBJECTS_PER_YIELD


def test_least_recently_used_snapshots_are_evicted() -> None:
    snapshots = Snapshots(Budget())
    objects = Segments().snapshot()
    for revision in range(1, SNAPSHOTS_MAX + 2):
        snapshots.keep(PODS, revision, objects)
        snapshots.find(PODS, 1)
    assert snapshots.find(PODS, 1) is not None
    assert snapshots.find(PODS, 2) is None
    assert snapshots.find(PODS, SNAPSHOTS_MAX + 1) is objects
    snapshots.forget(SNAPSHOTS_MAX)
    assert [snapshots.find(PODS, revision) is not None for revision in (1, SNAPSHOTS_MAX)] == [
        False,
        True,
    ]


@pytest.mark.parametrize(
    "text",
    ["", "%", "e30", Token(0, "a").encode(), Token(1, "/a").encode(), Token(1, "..").encode()],
)
def test_invalid_continue_token_is_rejected(text: str) -> None:
    with pytest.raises(BadRequest, match="continue key is not valid"):
        Token.decode(text)


def test_a_page_can_end_with_a_name_that_has_two_dots() -> None:
    token = Token(1, "a..b\0")
    assert Token.decode(token.encode()) == token


def test_expired_continue_error_has_a_token_to_resume_with() -> None:
    status = expired_token_error("default/a\0").to_status()
    assert (status["code"], status["reason"]) == (410, "Expired")
    assert Token.decode(status["metadata"]["continue"]) == Token(NEWEST, "default/a\0")


def test_snapshot_is_dropped_once_too_much_was_replaced_after_it() -> None:
    budget = Budget()
    objects = Segments()
    snapshots = Snapshots(budget)
    for revision in (1, 2, 3, 4):
        snapshots.keep(PODS, revision, objects)
        budget.added_bytes += TOTAL_BYTES_MAX // 2
    assert [snapshots.find(PODS, each) for each in (1, 2)] == [None, objects]
