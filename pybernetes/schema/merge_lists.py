"""Lists in a strategic merge patch: matching items by merge key, and ordering the result.

The error messages are those of Kubernetes.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/util/strategicpatch/patch.go.
"""

from collections.abc import Hashable, Iterable
from typing import Any, Final

from pybernetes.machinery.resource import Json

from . import golang

_PATCH: Final = "$patch"
_DELETE: Final = "delete"


class ListsOfListsError(ValueError):
    """The patch would merge a list of lists, which is unsupported."""


class MergeKey:
    """Identifies list items by their merge key, or by their value if there is none."""

    def __init__(self, member: str) -> None:
        """`member` is the field that is the merge key, such as "name"; empty if there is none."""
        self._member = member

    def identity_of(self, item: Any) -> Hashable:
        """Return an item's identity. Raises ValueError if it lacks the merge key."""
        if not self._member:
            return _comparable(item)
        if self._member not in _require_object(item):
            raise ValueError(
                f"map: {golang.text(item)} does not contain declared merge key: {self._member}"
            )
        return _comparable(item[self._member])

    def first_positions(self, items: Iterable[Any]) -> dict[Hashable, int]:
        """Return the index of the first item with each key, skipping items without one."""
        positions: dict[Hashable, int] = {}
        for index, item in enumerate(items):
            if not self._member or self._member in _require_object(item):
                positions.setdefault(self.identity_of(item), index)
        return positions

    def partition_by_presence(
        self, items: list[Any], reference: list[Any]
    ) -> tuple[list[Any], list[Any]]:
        """Partition items into those whose key is in `reference`, and the rest."""
        positions = self.first_positions(reference)
        inside: list[Any] = []
        outside: list[Any] = []
        for item in items:
            (inside if self.identity_of(item) in positions else outside).append(item)
        return inside, outside

    def without(self, items: list[Any], keys: set[Hashable]) -> list[Any]:
        """Return the items whose key is not in `keys`."""
        if not keys:
            return items
        return [
            item for item in items if self._member not in item or self.identity_of(item) not in keys
        ]

    def is_deletion(self, item: Any) -> bool:
        """Return whether an item is a `$patch: delete` directive."""
        return bool(self._member) and _require_object(item).get(_PATCH) == _DELETE


def _require_object(item: Any) -> Json:
    if not isinstance(item, dict):
        actual = golang.type_of(item)
        raise ValueError(f"expected a map[string]interface {{}}, but received a {actual}")
    return item


def _comparable(value: Any) -> Hashable:
    """Pair a scalar with its type, so that 1 and True, which Python finds equal, differ."""
    if value.__class__ is dict or value.__class__ is list:
        raise ValueError(f"runtime error: hash of unhashable type {golang.type_of(value)}")
    return value.__class__, value


def require_common_type(*lists: list[Any]) -> Any:
    """Return the common type of all items. Raises ValueError if it is mixed or there are none."""
    item_types = {item.__class__: None for items in lists for item in items}
    if not item_types:
        raise ValueError("no elements in any of the given slices")
    first = next(iter(item_types))
    if first is list:
        raise ListsOfListsError("lists of lists are not supported")
    if len(item_types) > 1:
        raise ValueError(f"list element types are not identical: {golang.text(list(lists))}")
    return first


def check_order(merge_key: MergeKey, patch: list[Any], order: list[Any]) -> None:
    """Raise ValueError unless a patch's items are a subsequence of its $setElementOrder.

    Items with a `$patch` directive are skipped.
    """
    if not patch or not order:
        return
    kept_items = [item for item in patch if not merge_key.is_deletion(item)]
    # Walk through `order`. `index` points at the first item that has not been found in it yet.
    index = 0
    for expected in order:
        while (
            index < len(kept_items)
            and kept_items[index].__class__ is dict
            and _PATCH in kept_items[index]
        ):
            index += 1
        if index == len(kept_items):
            return
        if merge_key.identity_of(kept_items[index]) == merge_key.identity_of(expected):
            index += 1
    if index < len(kept_items):
        raise ValueError(
            f"The order in patch list:\n{golang.text(patch)}\n "
            f"doesn't match $setElementOrder list:\n{golang.text(order)}\n"
        )


def interleaved(
    merge_key: MergeKey,
    ordered_items: list[Any],
    others: list[Any],
    order: list[Any],
    current: list[Any],
) -> list[Any]:
    """Merge the items whose order the patch sets (`ordered_items`) with the `others`.

    `ordered_items` are sorted as in `order`. `others` are sorted as in `current`, the list before
    the patch. At each step, the next of the others is taken only if it precedes the next ordered
    item in `current`. So the current list [a, b, c] and the order [c, a] give [b, c, a].
    """
    for item in (*order, *current):
        merge_key.identity_of(item)  # raises for an item without the merge key
    current_positions = merge_key.first_positions(current)
    ordered_items = _sorted(merge_key, ordered_items, merge_key.first_positions(order))
    others = _sorted(merge_key, others, current_positions)
    result: list[Any] = []
    next_other = next_ordered = 0
    while next_other < len(others) and next_ordered < len(ordered_items):
        other_position = current_positions.get(merge_key.identity_of(others[next_other]))
        ordered_position = current_positions.get(merge_key.identity_of(ordered_items[next_ordered]))
        if (
            other_position is not None
            and ordered_position is not None
            and other_position < ordered_position
        ):
            result.append(others[next_other])
            next_other += 1
        else:
            result.append(ordered_items[next_ordered])
            next_ordered += 1
    return [*result, *others[next_other:], *ordered_items[next_ordered:]]


def _sorted(merge_key: MergeKey, items: list[Any], positions: dict[Hashable, int]) -> list[Any]:
    """Sort items by position. Items without a position follow, and delete directives are last."""
    return sorted(
        items,
        key=lambda item: (
            merge_key.is_deletion(item),
            positions.get(merge_key.identity_of(item), len(positions)),
        ),
    )
