"""The watch cache: lists and watches of one resource."""

import orjson
import pytest

from pybernetes.machinery import fields, labels
from pybernetes.machinery.errors import Gone
from pybernetes.services.apiserver.core.watching import history, watch_cache
from pybernetes.services.apiserver.core.watching.entry import Entry, with_version, without_version
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watch_cache import WatchCache, Watcher

PREFIX = "/registry/pods/"


def entry(name: str, revision: int, *, namespace: str = "default", **entry_labels: str) -> Entry:
    value = orjson.dumps(
        {"kind": "Pod", "apiVersion": "v1", "metadata": {"name": name, "labels": entry_labels}}
    )
    key = f"{PREFIX}{namespace}/{name}"
    raw = with_version(value, revision)
    return Entry(key, namespace, raw, revision, lambda tree: {"metadata.name": name})


def put(cache: WatchCache, new_entry: Entry) -> None:
    cache.apply(new_entry.key, new_entry, new_entry.revision)


def watch(cache: WatchCache, after: int = 0, selection: Selection | None = None) -> Watcher:
    return cache.watch(selection or Selection(), after, lambda: None)


def take_events(watcher: Watcher) -> list[tuple[str, str, int]]:
    return [(each.type, each.entry.name, each.entry.revision) for each in watcher.take()]


def test_resource_version_is_spliced_into_and_out_of_json() -> None:
    value = b'{"kind":"Pod","apiVersion":"v1","metadata":{"name":"a"},"spec":{}}'
    raw = with_version(value, 7)
    assert orjson.loads(raw)["metadata"] == {"resourceVersion": "7", "name": "a"}
    assert without_version(raw) == value
    assert orjson.loads(with_version(b'{"metadata":{}}', 7)) == {
        "metadata": {"resourceVersion": "7"}
    }
    assert orjson.loads(with_version(b'{"kind":"X"}', 7))["metadata"] == {"resourceVersion": "7"}


def test_a_watcher_sees_every_change_in_order() -> None:
    cache = WatchCache()
    watcher = watch(cache)
    put(cache, entry("a", 1))
    put(cache, entry("b", 2))
    put(cache, entry("a", 3))
    cache.apply(entry("b", 0).key, None, 4)
    assert take_events(watcher) == [
        ("ADDED", "a", 1),
        ("ADDED", "b", 2),
        ("MODIFIED", "a", 3),
        ("DELETED", "b", 4),
    ]
    assert take_events(watcher) == []


def test_a_deleted_object_carries_the_revision_of_its_deletion() -> None:
    cache = WatchCache()
    put(cache, entry("a", 1))
    watcher = watch(cache, after=1)
    cache.apply(entry("a", 0).key, None, 9)
    (delivery,) = watcher.take()
    assert orjson.loads(delivery.frame)["object"]["metadata"]["resourceVersion"] == "9"


def test_watch_resumes_after_the_given_resource_version() -> None:
    cache = WatchCache()
    for revision in range(1, 6):
        put(cache, entry("a", revision))
    assert [revision for _, _, revision in take_events(watch(cache, after=3))] == [4, 5]
    assert take_events(watch(cache, after=5)) == []


def test_watch_from_a_future_revision_skips_older_events() -> None:
    cache = WatchCache()
    watcher = watch(cache, after=10)
    put(cache, entry("a", 9))
    put(cache, entry("a", 11))
    assert take_events(watcher) == [("MODIFIED", "a", 11)]


def test_watch_from_before_the_history_raises_gone(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "EVENTS_MAX", 2)
    cache = WatchCache()
    for revision in range(1, 6):
        put(cache, entry("a", revision))
    with pytest.raises(Gone, match=r"too old resource version: 2 \(3\)"):
        watch(cache, after=2)
    assert [revision for _, _, revision in take_events(watch(cache, after=3))] == [4, 5]


def test_selectors_turn_updates_into_additions_and_deletions() -> None:
    cache = WatchCache()
    watcher = watch(cache, selection=Selection(by_labels=labels.parse("app=web")))
    put(cache, entry("a", 1, app="db"))
    put(cache, entry("a", 2, app="web"))
    put(cache, entry("a", 3, app="web"))
    put(cache, entry("a", 4, app="db"))
    assert take_events(watcher) == [("ADDED", "a", 2), ("MODIFIED", "a", 3), ("DELETED", "a", 4)]


def test_watch_filters_by_namespace_name_and_field() -> None:
    cache = WatchCache()
    by_field = Selection(by_fields=fields.parse("metadata.name!=a"))
    watchers = [
        watch(cache, selection=Selection("one")),
        watch(cache, selection=Selection(name="a")),
        watch(cache, selection=by_field),
    ]
    put(cache, entry("a", 1, namespace="one"))
    put(cache, entry("a", 2, namespace="two"))
    put(cache, entry("b", 3, namespace="two"))
    revisions = [[revision for _, _, revision in take_events(watcher)] for watcher in watchers]
    assert revisions == [[1], [1, 2], [3]]


def test_selection_by_name_works_under_any_prefix() -> None:
    cache = WatchCache()
    for revision, (namespace, name) in enumerate(
        [("one", "a"), ("one", "b"), ("two", "a"), ("two", "one")], 1
    ):
        put(cache, entry(name, revision, namespace=namespace))

    def found(prefix: str, selection: Selection, after: str = "") -> list[int]:
        matches = watch_cache.selected(cache.snapshot(), prefix, selection, after)
        return [each.revision for each in matches]

    one = f"{PREFIX}one/"
    assert found(one, Selection("one", "a")) == [1]
    assert found(one, Selection("one", "a"), after=f"{one}a") == []
    assert found(one, Selection("one", "c")) == []
    assert found(one, Selection("one", "a", by_fields=fields.parse("metadata.name!=a"))) == []
    assert found(PREFIX, Selection(name="a")) == [1, 3]
    assert found(PREFIX, Selection(name="one/a")) == []
    assert found(one, Selection(name="b")) == [2]  # as if the objects were cluster-scoped


def test_encoded_event_is_shared_between_watchers() -> None:
    cache = WatchCache()
    first = watch(cache)
    second = watch(cache)
    put(cache, entry("a", 1))
    assert first.take()[0].frame is second.take()[0].frame


def test_slow_watcher_is_terminated(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watch_cache, "PENDING_EVENTS_MAX", 2)
    cache = WatchCache()
    watcher = watch(cache)
    other = watch(cache)
    for revision in range(1, 4):
        put(cache, entry("a", revision))
        other.take()
    assert watcher.is_cut
    assert take_events(watcher) == []
    assert not other.is_cut


def test_relist_terminates_every_watch_and_clears_the_history() -> None:
    cache = WatchCache()
    put(cache, entry("a", 1))
    watcher = watch(cache, after=1)
    cache.refill(iter([entry("b", 7)]), 8)
    assert watcher.is_cut
    assert [each.name for each in cache.select(PREFIX, Selection())] == ["b"]
    with pytest.raises(Gone):
        watch(cache, after=7)
    assert take_events(watch(cache, after=8)) == []


def test_list_is_sorted_and_filtered_by_namespace() -> None:
    cache = WatchCache()
    for name, namespace in (("b", "one"), ("a", "one"), ("c", "one-more")):
        put(cache, entry(name, 1, namespace=namespace))
    prefix = f"{PREFIX}one/"
    assert [each.name for each in cache.select(prefix, Selection("one"))] == ["a", "b"]
    assert cache.snapshot().count(prefix) == 2
    assert cache.snapshot().count(PREFIX) == 3
    assert cache.snapshot().count(prefix, f"{prefix}a") == 1


def test_deletion_of_an_uncached_key_sends_no_event() -> None:
    cache = WatchCache()
    watcher = watch(cache)
    cache.apply(entry("a", 0).key, None, 1)
    assert take_events(watcher) == []
