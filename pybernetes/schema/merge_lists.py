"""Lists in a strategic merge patch: matching items by merge key, and ordering the result.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go.
"""

from collections.abc import Hashable, Iterable
from typing import Any, Final

from pybernetes.machinery.resource import Json

from . import golang

_PATCH: Final = "$patch"
_DELETE: Final = "delete"


class ListsOfListsError(ValueError):
    """A list of lists is to be merged."""


class Named:
    """Tells items apart: by a member of theirs, or by themselves if that has no name."""

    def __init__(self, member: str) -> None:
        self._member = member

    def key(self, item: Any) -> Hashable:
        """Return what an item is known by. Raises ValueError if it does not say."""
        if not self._member:
            return _comparable(item)
        if self._member not in _object(item):
            raise ValueError(
                f"map: {golang.text(item)} does not contain declared merge key: {self._member}"
            )
        return _comparable(item[self._member])

    def places(self, items: Iterable[Any]) -> dict[Hashable, int]:
        """Return where the first item of each key stands; those that do not say are left out."""
        found: dict[Hashable, int] = {}
        for at, item in enumerate(items):
            if not self._member or self._member in _object(item):
                found.setdefault(self.key(item), at)
        return found

    def split(self, items: list[Any], named: list[Any]) -> tuple[list[Any], list[Any]]:
        """Return the items that another list names, and the others."""
        places = self.places(named)
        inside: list[Any] = []
        outside: list[Any] = []
        for item in items:
            (inside if self.key(item) in places else outside).append(item)
        return inside, outside

    def without(self, items: list[Any], keys: set[Hashable]) -> list[Any]:
        """Return the items but those of some keys."""
        if not keys:
            return items
        return [item for item in items if self._member not in item or self.key(item) not in keys]

    def is_deletion(self, item: Any) -> bool:
        """Return whether an item says that the one of its key is to go."""
        return bool(self._member) and _object(item).get(_PATCH) == _DELETE


def _object(item: Any) -> Json:
    if not isinstance(item, dict):
        given = golang.type_of(item)
        raise ValueError(f"expected a map[string]interface {{}}, but received a {given}")
    return item


def _comparable(value: Any) -> Hashable:
    """Return a value that equals only those of its own type, as 1 does not equal true."""
    if value.__class__ is dict or value.__class__ is list:
        raise ValueError(f"runtime error: hash of unhashable type {golang.type_of(value)}")
    return value.__class__, value


def kind_of(*lists: list[Any]) -> Any:
    """Return the type of all items. Raises ValueError if they have several, or if there is none."""
    kinds = {item.__class__: None for items in lists for item in items}
    if not kinds:
        raise ValueError("no elements in any of the given slices")
    first = next(iter(kinds))
    if first is list:
        raise ListsOfListsError("lists of lists are not supported")
    if len(kinds) > 1:
        raise ValueError(f"list element types are not identical: {golang.text(list(lists))}")
    return first


def check_order(by: Named, patch: list[Any], order: list[Any]) -> None:
    """Raise ValueError unless the items of a patch stand in the order that it gives."""
    if not patch or not order:
        return
    rest = [item for item in patch if not by.is_deletion(item)]
    at = 0
    for wanted in order:
        while at < len(rest) and rest[at].__class__ is dict and _PATCH in rest[at]:
            at += 1
        if at == len(rest):
            return
        if by.key(rest[at]) == by.key(wanted):
            at += 1
    if at < len(rest):
        raise ValueError(
            f"The order in patch list:\n{golang.text(patch)}\n "
            f"doesn't match $setElementOrder list:\n{golang.text(order)}\n"
        )


def woven(
    by: Named, named: list[Any], others: list[Any], order: list[Any], current: list[Any]
) -> list[Any]:
    """Return named items in their order, and the others, in the current order, among them.

    One of the others comes first only if it stood before the next that is named.
    """
    for item in (*order, *current):
        by.key(item)
    places = by.places(current)
    named, others = _sorted(by, named, by.places(order)), _sorted(by, others, places)
    made: list[Any] = []
    left = right = 0
    while left < len(others) and right < len(named):
        here, there = places.get(by.key(others[left])), places.get(by.key(named[right]))
        if here is not None and there is not None and here < there:
            made.append(others[left])
            left += 1
        else:
            made.append(named[right])
            right += 1
    return [*made, *others[left:], *named[right:]]


def _sorted(by: Named, items: list[Any], places: dict[Hashable, int]) -> list[Any]:
    """Return items in an order, those last that say that an item is to go."""
    return sorted(
        items, key=lambda item: (by.is_deletion(item), places.get(by.key(item), len(places)))
    )
