"""The watchers of one resource, indexed so that an event visits only those it may match.

Watchers with equal selections form a group, so each event is matched once per group.

A selection that requires one value of a field has a "pin", such as ("spec.nodeName", "node-1") for
a node agent's watch of its pods. Groups with a pin are indexed by it.
"""

from collections import Counter
from collections.abc import Iterator
from dataclasses import field
from typing import Protocol

from pybernetes.primitives.dataclass import dataclass

from .entry import Entry
from .selection import Selection, value_of


class Member(Protocol):
    """One watcher."""

    @property
    def selection(self) -> Selection:
        """The objects that it watches."""
        ...


@dataclass(slots=True)
class Group[W: Member]:
    """Watchers of equal selections."""

    selection: Selection
    watchers: dict[int, W] = field(default_factory=dict)
    """The watchers by their `id()`."""


class Watchers[W: Member]:
    """The watchers of one resource."""

    def __init__(self) -> None:
        self._groups: dict[Selection, Group[W]] = {}
        self._pinned: dict[tuple[str, str], dict[Selection, Group[W]]] = {}
        """The groups that have a pin, by that pin."""
        self._unpinned: dict[Selection, Group[W]] = {}
        """The groups without a pin, which every event visits."""
        self._pinned_fields: Counter[str] = Counter()
        """How many groups pin each field."""

    def __iter__(self) -> Iterator[W]:
        """Iterate over all watchers; safe against adding and removing meanwhile."""
        for group in list(self._groups.values()):
            yield from list(group.watchers.values())

    def add(self, watcher: W) -> None:
        """Register a watcher."""
        selection = watcher.selection
        group = self._groups.get(selection)
        if group is None:
            group = self._groups[selection] = Group(selection)
            pin = selection.pin
            if pin is None:
                self._unpinned[selection] = group
            else:
                self._pinned.setdefault(pin, {})[selection] = group
                field_name, _ = pin
                self._pinned_fields[field_name] += 1
        group.watchers[id(watcher)] = watcher

    def remove(self, watcher: W) -> None:
        """Unregister a watcher, if it is registered."""
        selection = watcher.selection
        group = self._groups.get(selection)
        if group is None:
            return
        removed = group.watchers.pop(id(watcher), None)
        if removed is None or group.watchers:
            return
        # That was the group's last watcher, so drop the group from every index.
        del self._groups[selection]
        pin = selection.pin
        if pin is None:
            del self._unpinned[selection]
            return
        groups_with_pin = self._pinned[pin]
        del groups_with_pin[selection]
        if not groups_with_pin:
            del self._pinned[pin]
        field_name, _ = pin
        self._pinned_fields[field_name] -= 1
        if not self._pinned_fields[field_name]:
            del self._pinned_fields[field_name]

    def candidates(self, *states: Entry | None) -> Iterator[Group[W]]:
        """Yield the groups that may match the old or new state of an object.

        A state is None if the object does not exist: before its creation, or after its deletion.
        """
        yield from self._unpinned.values()
        for field_name in self._pinned_fields:
            values = {value_of(state, field_name) for state in states if state is not None}
            for value in values:
                yield from self._pinned.get((field_name, value), {}).values()
