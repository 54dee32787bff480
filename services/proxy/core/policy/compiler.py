"""Compiles policies, pods and Service backends to set elements, one change at a time.

A change costs only as much as the elements that it affects. To that end, the rules of all policies
with the same `podSelector` are merged into one *group* per direction, and elements name the group
instead of its pods. Each named ingress port has a further group, whatever numbers the pods give it.
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import field
from itertools import chain, count
from typing import NamedTuple

from pybernetes.machinery.labels import EVERYTHING, Selector
from pybernetes.primitives.dataclass import dataclass

from ..table import Backend, Front
from . import elements
from .elements import (
    ALL_PORTS,
    BACKENDS_MAX,
    BY_NAME,
    EMPTY_GROUP,
    FIRST_GROUP,
    NODES,
    Element,
    Elements,
    PortKey,
    Shape,
)
from .index import Index, add
from .model import (
    EGRESS,
    INGRESS,
    UNNAMED,
    Endpoint,
    Policy,
    PortName,
    Prefix,
    Rule,
    covers,
    packed,
    port_names,
)


class Layout(NamedTuple):
    """The dimensions of the chains. Counts are rounded up, so the chains rarely change."""

    shapes: frozenset[Shape]
    groups_per_pod: int
    backends_per_front: int


@dataclass(slots=True)
class _Selection:
    """The policies of one direction that have the same `podSelector`."""

    policies: dict[str, Policy] = field(default_factory=dict)
    port_names: Counter[PortName] = field(default_factory=Counter)
    groups: dict[PortName, "_Group"] = field(default_factory=dict)


@dataclass(slots=True)
class _Group:
    id: int
    direction: str
    selection: _Selection
    port_name: PortName
    pods: int = 0


class _Membership(NamedTuple):
    """The groups of one pod in one direction."""

    groups: list[_Group]
    elements: list[Element]
    steps: int
    """The length of the pod's linked list of groups in the kernel."""


class _Grant(NamedTuple):
    """The ports that a group's rule allows for each pod that a peer selector matches."""

    direction: str
    group: int
    ports: tuple[PortKey, ...]
    names: frozenset[tuple[str, str]] = frozenset()
    """Named egress ports as (name, protocol), resolved separately for each peer."""
    within: tuple[Prefix, ...] | None = None

    def to(self, peer: Endpoint) -> Iterator[Element]:
        named_ports = [each for each in peer.ports if (each.name, each.protocol) in self.names]
        ports = [
            *self.ports,
            *(elements.port_key(each.protocol, each.number) for each in named_ports),
        ]
        if ports and (self.within is None or covers(self.within, peer.address)):
            peer_prefix = elements.host(peer.address)
            yield from elements.grants(self.direction, self.group, peer_prefix, ports)


class Compiler:
    """Holds the inputs, and keeps `elements` in sync with them."""

    def __init__(self) -> None:
        self.elements = Elements()
        self.policies: dict[str, Policy] = {}
        self.backends: dict[Front, tuple[Backend, ...]] = {}
        self._index = Index()
        self._selections: dict[str, dict[Selector, _Selection]] = {INGRESS: {}, EGRESS: {}}
        self._grants: dict[Selector, Counter[_Grant]] = {}
        self._memberships: dict[tuple[str, str], _Membership] = {}
        """Group memberships by (direction, pod IP)."""
        self._ids = count(FIRST_GROUP)
        self._steps: Counter[int] = Counter()
        """How many memberships have each number of steps."""
        self._backends_per_front = 1

    @property
    def layout(self) -> Layout:
        """The layout that the current elements need."""
        shapes = frozenset(self.elements.shapes)
        return Layout(shapes, _rounded(max(self._steps, default=1)), self._backends_per_front)

    def pod(self, address: str) -> Endpoint | None:
        """Return the pod with the given IP."""
        return self._index.pods.get(address)

    def selecting(self, pod: Endpoint) -> Iterable[Policy]:
        """Return the policies that select a pod."""
        memberships = (self._memberships.get((each, pod.address)) for each in (INGRESS, EGRESS))
        groups = (group for each in memberships if each is not None for group in each.groups)
        policy_items = (
            item.selection.policies.items() for item in groups if item.port_name == UNNAMED
        )
        return dict(chain(*policy_items)).values()

    def count_node(self, address: str, step: int) -> None:
        """Add (1) or remove (-1) an address of a node."""
        self.elements.count([(NODES, packed(address), b"")], step)

    def put_front(self, front: Front, backends: tuple[Backend, ...]) -> None:
        """Set the distinct backends of a proxy frontend."""
        self.elements.count(elements.backends_of(front, self.backends.pop(front, ())), -1)
        if backends:
            self.backends[front] = backends
            self.elements.count(elements.backends_of(front, backends), 1)
            if len(backends) <= BACKENDS_MAX:
                self._backends_per_front = max(self._backends_per_front, _rounded(len(backends)))

    def put_pod(self, address: str, pod: Endpoint | None) -> None:
        """Set or remove the pod with the given IP."""
        old = self.pod(address)
        if old == pod:
            return
        if old is not None:
            self._count_pod(old, -1)
            self._index.remove_pod(address)
        if pod is not None:
            self._index.add_pod(pod)
            self._count_pod(pod, 1)
        for direction in (INGRESS, EGRESS):
            self._regroup(direction, address)

    def put_policy(self, name: str, policy: Policy | None) -> None:
        """Set or remove a policy."""
        old = self.policies.pop(name, None)
        if policy is not None:
            self.policies[name] = policy
        if old == policy:
            return
        for direction in (INGRESS, EGRESS):
            steps = [
                (each, step)
                for each, step in ((old, -1), (policy, 1))
                if each is not None and direction in each.rules
            ]
            before = {each.pods: self._grouping(direction, each.pods) for each, _ in steps}
            for each, step in steps:
                self._count_policy(direction, each, step)
            for selector, grouping in before.items():
                self._reselect(direction, selector, grouping)

    def _count_pod(self, pod: Endpoint, step: int) -> None:
        if pod.uid:
            self.elements.count(elements.pod_elements(pod), step)
        for selector in self._index.matching[pod.address]:
            for grant in self._grants.get(selector, ()):
                self.elements.count(grant.to(pod), step)

    def _count_policy(self, direction: str, policy: Policy, step: int) -> None:
        self._index.add_selector(policy.pods)
        selection = self._selections[direction].setdefault(policy.pods, _Selection())
        if step > 0:
            selection.policies[policy.name] = policy
        else:
            del selection.policies[policy.name]
        for name in port_names(policy, direction):
            add(selection.port_names, name, step)
        for rule in policy.rules[direction]:
            for group in selection.groups.values():
                self._count_rule(group, rule, step)

    def _grouping(self, direction: str, selector: Selector) -> frozenset[PortName] | None:
        """Return the port names that determine the groups of a selector's pods."""
        selection = self._selections[direction].get(selector)
        return (
            frozenset(selection.port_names)
            if selection is not None and selection.policies
            else None
        )

    def _reselect(
        self, direction: str, selector: Selector, before: frozenset[PortName] | None
    ) -> None:
        after = self._grouping(direction, selector)
        if after != before:
            for address in self._index.members[selector]:
                self._regroup(direction, address)
        if after is None:
            del self._selections[direction][selector]
            self._release(selector)

    def _regroup(self, direction: str, address: str) -> None:
        """Put a pod into its groups. It joins before it leaves, so unchanged groups survive."""
        old = self._memberships.pop((direction, address), None)
        pod = self.pod(address)
        if pod is not None and pod.uid:
            new = self._memberships[direction, address] = self._join_all(direction, pod)
            add(self._steps, new.steps, 1)
            self.elements.count(new.elements, 1)
        if old is not None:
            add(self._steps, old.steps, -1)
            self.elements.count(old.elements, -1)
            for group in old.groups:
                group.pods -= 1
                if not group.pods:
                    del group.selection.groups[group.port_name]
                    self._count_group(group, -1)

    def _join_all(self, direction: str, pod: Endpoint) -> _Membership:
        """Groups without rules share one step, so refused policies do not lengthen the chains."""
        groups = list[_Group]()
        named_ports = list[Element]()
        for selector in [*self._index.matching[pod.address]]:  # joining can add selectors
            if (selection := self._selections[direction].get(selector)) and selection.policies:
                groups.append(self._join(direction, selection, UNNAMED))
                for port in pod.ports:
                    if (name := (port.name, port.protocol)) in selection.port_names:
                        groups.append(self._join(direction, selection, name))
                        named_ports.append(elements.named_port(pod.address, groups[-1].id, port))
        ids = sorted({each.id for each in groups if each.selection.port_names})
        group_elements = elements.groups_of(
            direction, pod.address, ids or [EMPTY_GROUP] if groups else []
        )
        return _Membership(groups, [*group_elements, *named_ports], len(ids) or 1)

    def _join(self, direction: str, selection: _Selection, name: PortName) -> _Group:
        if (group := selection.groups.get(name)) is None:
            group = selection.groups[name] = _Group(next(self._ids), direction, selection, name)
            self._count_group(group, 1)
        group.pods += 1
        return group

    def _count_group(self, group: _Group, step: int) -> None:
        for policy in group.selection.policies.values():
            for rule in policy.rules[group.direction]:
                self._count_rule(group, rule, step)

    def _count_rule(self, group: _Group, rule: Rule, step: int) -> None:
        names = frozenset((each.name, each.protocol) for each in rule.ports if each.name)
        if group.port_name == UNNAMED:
            numbered = (each for each in rule.ports if not each.name)
            ports = [key for each in numbered for key in elements.port_keys(each)]
        elif group.port_name in names:
            ports = [(BY_NAME, b"")]
        else:
            return
        if not rule.ports:
            ports = [ALL_PORTS]
        if group.direction == INGRESS:
            names = frozenset()
        for network in rule.networks:
            self.elements.count(elements.grants(group.direction, group.id, network, ports), step)
        for selector in rule.selectors:
            grant = _Grant(group.direction, group.id, tuple(ports), names)
            self._count_grant(selector, grant, step)
        if names and rule.networks:
            self._count_grant(EVERYTHING, _Grant(EGRESS, group.id, (), names, rule.networks), step)

    def _count_grant(self, peers: Selector, grant: _Grant, step: int) -> None:
        self._index.add_selector(peers)
        grants = self._grants.setdefault(peers, Counter())
        was_granted = grant in grants
        add(grants, grant, step)
        if was_granted != (grant in grants):
            for address in self._index.members[peers]:
                self.elements.count(grant.to(self._index.pods[address]), step)
        if not grants:
            del self._grants[peers]
            self._release(peers)

    def _release(self, selector: Selector) -> None:
        is_subject = any(selector in each for each in self._selections.values())
        if not is_subject and selector not in self._grants:
            self._index.remove_selector(selector)


def _rounded(number: int) -> int:
    return 1 << (number - 1).bit_length()
