"""The watcher index selects only the watchers that an event can affect."""

from dataclasses import dataclass

from pybernetes.machinery import fields, labels
from pybernetes.services.apiserver.core.watching.entry import Entry
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watchers import Watchers


@dataclass(eq=False)
class One:
    selection: Selection


def pod(name: str, node: str = "") -> Entry:
    raw = b'{"metadata":{"name":"%b"}}' % name.encode()
    return Entry(f"/registry/pods/default/{name}", "default", raw, 1, lambda _: {"node": node})


def on(node: str) -> Selection:
    return Selection(by_fields=fields.parse(f"node={node}"))


def concerned(watchers: Watchers[One], *states: Entry | None) -> set[Selection]:
    return {group.selection for group in watchers.concerned(*states)}


def test_only_the_two_nodes_of_a_moved_pod_are_asked() -> None:
    watchers: Watchers[One] = Watchers()
    for number in range(100):
        watchers.add(One(on(f"node-{number}")))
    assert concerned(watchers, pod("a", "node-7"), pod("a", "node-9")) == {
        on("node-7"),
        on("node-9"),
    }


def test_who_insists_on_nothing_is_always_asked() -> None:
    watchers: Watchers[One] = Watchers()
    negated = Selection(by_fields=fields.parse("node!=node-1"))
    labelled = Selection(by_labels=labels.parse("app=web"))
    for selection in (negated, labelled, Selection(), Selection(namespace="other")):
        watchers.add(One(selection))
    assert concerned(watchers, None, pod("a")) == {negated, labelled, Selection()}


def test_equal_selections_are_worked_out_once() -> None:
    watchers: Watchers[One] = Watchers()
    equal = [One(Selection(namespace="default")) for _ in range(5)]
    for watcher in equal:
        watchers.add(watcher)
    (group,) = watchers.concerned(pod("a"))
    assert list(group.watchers.values()) == equal


def test_who_has_left_is_not_asked() -> None:
    watchers: Watchers[One] = Watchers()
    named, all_of_them = One(Selection(namespace="default", name="a")), One(Selection())
    for watcher in (named, all_of_them):
        watchers.add(watcher)
        watchers.remove(watcher)
        watchers.remove(watcher)
    assert concerned(watchers, pod("a")) == set()
    assert list(watchers) == []
