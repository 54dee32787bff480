"""The watcher index selects only the watchers that an event can affect."""

from dataclasses import dataclass

from pybernetes.machinery import fields, labels
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watchers import Watchers


@dataclass(eq=False)
class FakeWatcher:
    selection: Selection


def pod(name: str, node: str = "") -> Entry:
    raw = b'{"metadata":{"name":"%b"}}' % name.encode()
    return Entry(f"/registry/pods/default/{name}", "default", raw, 1, lambda _: {"node": node})


def on_node(node: str) -> Selection:
    return Selection(by_fields=fields.parse(f"node={node}"))


def matching_selections(watchers: Watchers[FakeWatcher], *states: Entry | None) -> set[Selection]:
    return {group.selection for group in watchers.candidates(*states)}


def test_moved_pod_matches_only_the_watchers_of_its_two_nodes() -> None:
    watchers: Watchers[FakeWatcher] = Watchers()
    for number in range(100):
        watchers.add(FakeWatcher(on_node(f"node-{number}")))
    assert matching_selections(watchers, pod("a", "node-7"), pod("a", "node-9")) == {
        on_node("node-7"),
        on_node("node-9"),
    }


def test_watcher_without_an_equality_selector_always_matches() -> None:
    watchers: Watchers[FakeWatcher] = Watchers()
    negated = Selection(by_fields=fields.parse("node!=node-1"))
    labelled = Selection(by_labels=labels.parse("app=web"))
    for selection in (negated, labelled, Selection(), Selection(namespace="other")):
        watchers.add(FakeWatcher(selection))
    assert matching_selections(watchers, None, pod("a")) == {negated, labelled, Selection()}


def test_equal_selections_share_one_group() -> None:
    watchers: Watchers[FakeWatcher] = Watchers()
    equal = [FakeWatcher(Selection(namespace="default")) for _ in range(5)]
    for watcher in equal:
        watchers.add(watcher)
    (group,) = watchers.candidates(pod("a"))
    assert list(group.watchers.values()) == equal


def test_removed_watcher_does_not_match() -> None:
    watchers: Watchers[FakeWatcher] = Watchers()
    by_name = FakeWatcher(Selection(namespace="default", name="a"))
    unfiltered = FakeWatcher(Selection())
    for watcher in (by_name, unfiltered):
        watchers.add(watcher)
        watchers.remove(watcher)
        watchers.remove(watcher)
    assert matching_selections(watchers, pod("a")) == set()
    assert list(watchers) == []
