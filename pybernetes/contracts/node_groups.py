"""Node groups, which the node autoscaler resizes: numbered nodes created from one template."""

from collections.abc import Callable, Set
from itertools import count

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class NodeGroup:
    """A group at one moment. Its nodes 1 to `minimum` are never added or removed."""

    name: str
    minimum: int
    maximum: int
    members: Set[int]
    """The numbers of its nodes, including those that are starting."""
    template: Callable[[int], Json]
    """Given a node's number, returns the Node object that it will have once it has started."""
    zones: int = 1
    """The number of zones.

    With 3, the nodes 1, 4, 7 share the first zone, and 2, 5, 8 the second.
    """
    leaving: Set[int] = frozenset()
    """The numbers of removed nodes that are not cleaned up yet. They count towards `maximum`."""

    def node_name(self, number: int) -> str:
        return f"{self.name}-{number}"

    def has(self, node: str) -> bool:
        """Return whether the node of this name is a member."""
        group, _, number = node.rpartition("-")
        return group == self.name and number.isdecimal() and int(number) in self.members

    def next_numbers(self, added: Set[int]) -> list[int]:
        """Return the lowest free number of each zone, in order, regardless of `maximum`.

        `added` are the numbers that the caller already plans to add.
        """
        taken = self._taken_numbers(added)
        free_numbers = []
        for first_in_zone in range(1, self.zones + 1):
            zone_numbers = count(first_in_zone, step=self.zones)
            free_numbers.append(next(number for number in zone_numbers if number not in taken))
        return sorted(free_numbers)

    def is_full(self, added: Set[int]) -> bool:
        """Return whether the group has reached `maximum`, counting the numbers in `added`."""
        return len(self._taken_numbers(added)) >= self.maximum

    def _taken_numbers(self, added: Set[int]) -> set[int]:
        return {*range(1, self.minimum + 1), *self.members, *self.leaving, *added}
