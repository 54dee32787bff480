"""Limits the NetworkPolicies of a namespace, so that they cannot exhaust the proxy or the kernel.

A policy beyond the limits is refused: it still isolates its pods, but allows no traffic. Which
policies are refused does not depend on the order of their arrival.
"""

from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from pybernetes.api.networking_v1 import NetworkPolicySpec
from pybernetes.machinery.labels import Selector

from .index import add_count
from .model import Key, Policy, PortName, port_names
from .model import parse as parse_policy

NAMESPACE_ENTRIES_MAX: Final = 500_000
"""The limit on entries. An entry is one combination of a peer and a port in a rule."""
NAMESPACE_GROUPS_MAX: Final = 1_000
"""The limit on groups, which are the distinct pairs of a podSelector and a port name.

All ports without a name count as one name. The kernel's packet filter needs two rules for each
group that a pod is in.
"""


class _Size(NamedTuple):
    """What one policy costs."""

    entries: int
    """The number of combinations of a peer and a port in its rules."""
    groups: frozenset[tuple[Selector, PortName]]
    """Its podSelector with each named port. Policies share the groups that they have in common."""


class Quota:
    """Tracks the size of one namespace's NetworkPolicies against the quota."""

    def __init__(self) -> None:
        self.sizes: dict[Key, _Size] = {}
        self.refused: dict[Key, str] = {}
        """The refused policies with their reasons, as of the last call of `decide`."""
        self._entries = 0
        self._groups: Counter[tuple[Selector, PortName]] = Counter()

    def put(self, key: Key, policy: Policy | None) -> None:
        """Set or remove a policy."""
        if key in self.sizes:
            self._count(self.sizes.pop(key), -1)
        if policy is not None:
            names = (name for direction in policy.rules for name in port_names(policy, direction))
            groups = frozenset((policy.pods, name) for name in names)
            self.sizes[key] = _Size(policy.entries, groups)
            self._count(self.sizes[key], 1)

    def decide(self) -> set[Key]:
        """Recompute `refused`, admitting the smallest policies first.

        Return the keys of the policies whose entry in `refused` was added, removed or changed.
        """
        before = self.refused
        self.refused = {}
        if self._entries > NAMESPACE_ENTRIES_MAX or len(self._groups) > NAMESPACE_GROUPS_MAX:
            entries = 0
            groups = set[tuple[Selector, PortName]]()
            for key in sorted(self.sizes, key=lambda key: (self.sizes[key].entries, key)):
                size = self.sizes[key]
                if entries + size.entries > NAMESPACE_ENTRIES_MAX:
                    self.refused[key] = _limit_message(NAMESPACE_ENTRIES_MAX, "peers times ports")
                elif len(groups) + len(size.groups - groups) > NAMESPACE_GROUPS_MAX:
                    self.refused[key] = _limit_message(
                        NAMESPACE_GROUPS_MAX, "distinct podSelectors"
                    )
                else:
                    entries += size.entries
                    groups |= size.groups
        return {key for key, _ in before.items() ^ self.refused.items()}

    def _count(self, size: _Size, step: int) -> None:
        """Add a policy to the totals if `step` is 1, or subtract it if `step` is -1."""
        self._entries += step * size.entries
        for group in size.groups:
            add_count(self._groups, group, step)


def parse_namespace(specs: Mapping[Key, NetworkPolicySpec]) -> Iterable[Policy]:
    """Return all policies of a namespace as they are enforced."""
    quota = Quota()
    for key, spec in specs.items():
        quota.put(key, parse_policy(key, spec))
    quota.decide()
    return (
        parse_policy(key, spec, error=quota.refused.get(key, "")) for key, spec in specs.items()
    )


def _limit_message(limit: int, unit: str) -> str:
    return f"it allows nothing: the policies of its namespace exceed the limit of {limit} {unit}"
