"""Compiles NetworkPolicies, pods and Service backends to nftables set elements, incrementally.

A group exists while it has pods. Each named ingress port has a further group, whatever numbers the
pods give that port. A grant yields elements for each pod that its peer's selector matches.

For example, take a policy that lets the pods `app=web` reach port 5432 of the pods `app=db`. The
selection (ingress, `app=db`) becomes, say, group 7. Each db pod gets an element "this IP is in
group 7". The grant gives each web pod an element "group 7 allows this IP on port 5432". A new pod
of either kind thus adds one such element, however many pods the other side has.

Rules may overlap, so everything is reference-counted. A `_count_` method adds an object's elements
with `step` ADD, and takes the same ones away with REMOVE. An update removes the old version of an
object and adds the new one; what both have cancels out. The calls run this way:

    put_policy -> _count_policy -> _count_rule -> _count_grant    what the groups allow
    put_pod    -> _count_pod                                      the pod as a peer
    both       -> _regroup -> _join_all                           which groups a pod is in
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import field
from itertools import count
from typing import NamedTuple

from pybernetes.machinery.labels import EVERYTHING, Selector
from pybernetes.primitives.dataclass import dataclass

from ..table import Backend, Front
from . import elements as encode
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
from .index import Index, add_count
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

# The values of `step`: the change to a reference count.
ADD = 1
REMOVE = -1


class Layout(NamedTuple):
    """What determines the nftables rules. Counts are rounded up, so the rules rarely change."""

    shapes: frozenset[Shape]
    """The sets of grants in use: one per direction, address prefix length and port prefix size."""
    groups_per_pod: int
    """The most groups that the rules must try for one pod."""
    backends_per_front: int
    """The most backends that the rules must try for one frontend (a Service's address and port)."""


@dataclass(slots=True)
class _Selection:
    """The policies of one direction that have the same `podSelector`."""

    policies: dict[str, Policy] = field(default_factory=dict)
    port_names: Counter[PortName] = field(default_factory=Counter)
    """How many policies need a group for each port name; empty if none has rules."""
    groups: dict[PortName, _Group] = field(default_factory=dict)


@dataclass(slots=True)
class _Group:
    """A selection's rules for one named port, or with UNNAMED, for all other ports."""

    id: int
    direction: str
    selection: _Selection
    port_name: PortName
    pod_count: int = 0


class _Membership(NamedTuple):
    """The groups of one pod in one direction."""

    groups: list[_Group]
    elements: list[Element]
    list_length: int
    """The length of the pod's linked list of groups in the kernel."""


class _Grant(NamedTuple):
    """The ports that a group's rule allows for each pod that a peer selector matches."""

    direction: str
    group: int
    ports: tuple[PortKey, ...]
    named_ports: frozenset[tuple[str, str]] = frozenset()
    """Named egress ports as (name, protocol), resolved separately for each peer."""
    within: tuple[Prefix, ...] | None = None
    """If set, only peers in these networks get the grant."""

    def elements_for(self, peer: Endpoint) -> Iterator[Element]:
        resolved = [port for port in peer.ports if (port.name, port.protocol) in self.named_ports]
        ports = [
            *self.ports,
            *(encode.port_key(port.protocol, port.number) for port in resolved),
        ]
        if ports and (self.within is None or covers(self.within, peer.address)):
            peer_prefix = encode.host(peer.address)
            yield from encode.grants(self.direction, self.group, peer_prefix, ports)


class Compiler:
    """Holds the inputs, and keeps `elements` in sync with them."""

    def __init__(self) -> None:
        self.elements = Elements()
        self.policies: dict[str, Policy] = {}
        self.backends: dict[Front, tuple[Backend, ...]] = {}
        self._index = Index()
        self._selections: dict[str, dict[Selector, _Selection]] = {INGRESS: {}, EGRESS: {}}
        self._grants: dict[Selector, Counter[_Grant]] = {}  # by the selector of their peers
        self._memberships: dict[tuple[str, str], _Membership] = {}
        """Group memberships by (direction, pod IP)."""
        self._group_ids = count(FIRST_GROUP)
        self._list_lengths: Counter[int] = Counter()
        """How many memberships have each `list_length`."""
        self._backends_per_front = 1

    @property
    def layout(self) -> Layout:
        """The layout that the current elements need."""
        shapes = frozenset(self.elements.shapes)
        groups_per_pod = _round_up_to_power_of_two(max(self._list_lengths, default=1))
        return Layout(shapes, groups_per_pod, self._backends_per_front)

    def pod(self, address: str) -> Endpoint | None:
        """Return the pod with the given IP."""
        return self._index.pods.get(address)

    def selecting(self, pod: Endpoint) -> Iterable[Policy]:
        """Return the policies that select a pod."""
        policies: dict[str, Policy] = {}
        for direction in (INGRESS, EGRESS):
            membership = self._memberships.get((direction, pod.address))
            if membership is None:
                continue
            for group in membership.groups:
                if group.port_name == UNNAMED:
                    policies.update(group.selection.policies)
        return policies.values()

    def count_node(self, address: str, step: int) -> None:
        """Add or remove an address of a node; `step` is ADD or REMOVE."""
        self.elements.count([(NODES, packed(address), b"")], step)

    def put_front(self, front: Front, backends: tuple[Backend, ...]) -> None:
        """Set the distinct backends of a proxy frontend."""
        old_backends = self.backends.pop(front, ())
        self.elements.count(encode.backends_of(front, old_backends), REMOVE)
        if backends:
            self.backends[front] = backends
            self.elements.count(encode.backends_of(front, backends), ADD)
            # A larger frontend does not affect the layout. Its backends are not listed:
            # `backends_of` only puts it into the set of large frontends.
            if len(backends) <= BACKENDS_MAX:
                self._backends_per_front = max(
                    self._backends_per_front, _round_up_to_power_of_two(len(backends))
                )

    def put_pod(self, address: str, pod: Endpoint | None) -> None:
        """Set or remove the pod with the given IP."""
        old = self.pod(address)
        if old == pod:
            return
        if old is not None:
            self._count_pod(old, REMOVE)
            self._index.remove_pod(address)
        if pod is not None:
            self._index.add_pod(pod)
            self._count_pod(pod, ADD)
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
            # Take the old version away and add the new one. Pods are regrouped only after both, and
            # only if the selection needs other groups than before.
            versions = [
                (version, step)
                for version, step in ((old, REMOVE), (policy, ADD))
                if version is not None and direction in version.rules
            ]
            old_port_names = {
                version.pods: self._group_port_names(direction, version.pods)
                for version, _ in versions
            }
            for version, step in versions:
                self._count_policy(direction, version, step)
            for selector, before in old_port_names.items():
                self._update_selection(direction, selector, before)

    def _count_pod(self, pod: Endpoint, step: int) -> None:
        """Count a pod's own elements, and those of the grants that have it as a peer."""
        # Our built-in servers count as pods without a UID. They can be peers, but no policy
        # isolates them.
        if pod.uid:
            self.elements.count(encode.pod_elements(pod), step)
        for selector in self._index.selectors_by_address[pod.address]:
            for grant in self._grants.get(selector, ()):
                self.elements.count(grant.elements_for(pod), step)

    def _count_policy(self, direction: str, policy: Policy, step: int) -> None:
        """Add or remove a policy in its selection, and its rules in that selection's groups."""
        self._index.add_selector(policy.pods)
        selection = self._selections[direction].setdefault(policy.pods, _Selection())
        if step == ADD:
            selection.policies[policy.name] = policy
        else:
            del selection.policies[policy.name]
        for name in port_names(policy, direction):
            add_count(selection.port_names, name, step)
        for rule in policy.rules[direction]:
            for group in selection.groups.values():
                self._count_rule(group, rule, step)

    def _group_port_names(self, direction: str, selector: Selector) -> frozenset[PortName] | None:
        """Return the port names that determine a selection's groups; None if it has no policy."""
        selection = self._selections[direction].get(selector)
        if selection is None or not selection.policies:
            return None
        return frozenset(selection.port_names)

    def _update_selection(
        self, direction: str, selector: Selector, before: frozenset[PortName] | None
    ) -> None:
        """Regroup a selection's pods if it needs other groups, and drop it if it is empty."""
        after = self._group_port_names(direction, selector)
        if after != before:
            for address in self._index.addresses_by_selector[selector]:
                self._regroup(direction, address)
        if after is None:
            del self._selections[direction][selector]
            self._release_selector(selector)

    def _regroup(self, direction: str, address: str) -> None:
        """Put a pod into its groups. It joins before it leaves, so unchanged groups survive."""
        old = self._memberships.pop((direction, address), None)
        pod = self.pod(address)
        if pod is not None and pod.uid:  # a built-in server joins no group
            new = self._join_all(direction, pod)
            self._memberships[direction, address] = new
            add_count(self._list_lengths, new.list_length, ADD)
            self.elements.count(new.elements, ADD)
        if old is not None:
            add_count(self._list_lengths, old.list_length, REMOVE)
            self.elements.count(old.elements, REMOVE)
            for group in old.groups:
                self._leave(group)

    def _join_all(self, direction: str, pod: Endpoint) -> _Membership:
        """Add a pod to the groups of all selections that match it."""
        groups = list[_Group]()
        named_port_elements = list[Element]()
        for selector in [
            *self._index.selectors_by_address[pod.address]
        ]:  # joining can add selectors
            selection = self._selections[direction].get(selector)
            if selection is None or not selection.policies:
                continue
            groups.append(self._join(direction, selection, UNNAMED))
            for port in pod.ports:
                port_name = (port.name, port.protocol)
                if port_name in selection.port_names:
                    port_group = self._join(direction, selection, port_name)
                    groups.append(port_group)
                    named_port_elements.append(encode.named_port(pod.address, port_group.id, port))
        # Groups without rules are left out of the list, so that they do not lengthen the chains.
        group_ids = sorted({group.id for group in groups if group.selection.port_names})
        if groups and not group_ids:
            group_ids = [EMPTY_GROUP]  # the pod is isolated all the same
        group_elements = encode.groups_of(direction, pod.address, group_ids)
        return _Membership(
            groups, [*group_elements, *named_port_elements], list_length=len(group_ids) or 1
        )

    def _join(self, direction: str, selection: _Selection, port_name: PortName) -> _Group:
        """Count one more pod in a group, which is created for its first pod."""
        if (group := selection.groups.get(port_name)) is None:
            group = _Group(next(self._group_ids), direction, selection, port_name)
            selection.groups[port_name] = group
            self._count_group(group, ADD)
        group.pod_count += 1
        return group

    def _leave(self, group: _Group) -> None:
        """Count one pod less in a group, which is deleted with its last pod."""
        group.pod_count -= 1
        if not group.pod_count:
            del group.selection.groups[group.port_name]
            self._count_group(group, REMOVE)

    def _count_group(self, group: _Group, step: int) -> None:
        for policy in group.selection.policies.values():
            for rule in policy.rules[group.direction]:
                self._count_rule(group, rule, step)

    def _count_rule(self, group: _Group, rule: Rule, step: int) -> None:
        """Count the elements and grants that one rule contributes to a group."""
        named_ports = frozenset((port.name, port.protocol) for port in rule.ports if port.name)
        if group.port_name == UNNAMED:
            numbered = (port for port in rule.ports if not port.name)
            ports = [key for port in numbered for key in encode.port_keys(port)]
        elif group.port_name in named_ports:
            # This key has no port number. The kernel looks the number up for each pod, in the
            # elements that `_join_all` adds.
            ports = [(BY_NAME, b"")]
        else:
            return  # the rule does not mention this group's port
        if not rule.ports:
            ports = [ALL_PORTS]
        if group.direction == INGRESS:
            named_ports = frozenset()  # they name ports of the group's own pods, not of the peers
        for network in rule.networks:
            self.elements.count(encode.grants(group.direction, group.id, network, ports), step)
        for selector in rule.selectors:
            grant = _Grant(group.direction, group.id, tuple(ports), named_ports)
            self._count_grant(selector, grant, step)
        if named_ports and rule.networks:
            # Only pods have named ports, so an ipBlock grants them for each pod within it.
            grant = _Grant(
                EGRESS, group.id, ports=(), named_ports=named_ports, within=rule.networks
            )
            self._count_grant(EVERYTHING, grant, step)

    def _count_grant(self, peer_selector: Selector, grant: _Grant, step: int) -> None:
        """Count a grant. Its elements change only when it first appears or finally disappears."""
        self._index.add_selector(peer_selector)
        grants = self._grants.setdefault(peer_selector, Counter())
        was_granted = grant in grants
        add_count(grants, grant, step)
        is_granted = grant in grants
        if was_granted != is_granted:
            for address in self._index.addresses_by_selector[peer_selector]:
                self.elements.count(grant.elements_for(self._index.pods[address]), step)
        if not grants:
            del self._grants[peer_selector]
            self._release_selector(peer_selector)

    def _release_selector(self, selector: Selector) -> None:
        """Stop tracking a selector, unless a selection or a grant still uses it."""
        has_selection = any(selector in selections for selections in self._selections.values())
        if not has_selection and selector not in self._grants:
            self._index.remove_selector(selector)


def _round_up_to_power_of_two(number: int) -> int:
    return 1 << (number - 1).bit_length()
