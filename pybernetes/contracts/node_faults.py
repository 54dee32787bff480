"""The faults that a cluster's owner has caused with `pybernetes node`. Pure.

Each end of a connection is on a *side*: a node with its pods, the CONTROL_PLANE, or the OUTSIDE.
Two sides are *cut* while no packet passes between them. A stopped or paused node is *down*: it is
cut from every side, even from itself.

ADR 50 says which service enforces which part of a fault.
"""

import json
from collections.abc import Collection, Iterable, Mapping
from dataclasses import field, replace
from enum import StrEnum
from typing import Final

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.phrases import NAMES_SHOWN_MAX, format_names

# The two sides that are not nodes. No node can have a space in its name.
CONTROL_PLANE: Final = "the control plane"
"""The API server and cluster DNS."""
OUTSIDE: Final = "the outside"
"""The host's programs, the Ingress controller, and everything beyond the cluster."""


class Kind(StrEnum):
    """What has happened to a node. Each value is the verb of `pybernetes node`."""

    STOP = "stop"
    PAUSE = "pause"
    ISOLATE = "isolate"


_STATES: Final = {Kind.STOP: "stopped", Kind.PAUSE: "paused", Kind.ISOLATE: "isolated"}


@dataclass(frozen=True, slots=True)
class Fault:
    """One fault of one or more nodes."""

    kind: Kind
    nodes: frozenset[str]
    """The names of the Nodes. Isolated ones still reach each other."""
    peers: frozenset[str] = frozenset()
    """The sides that isolated nodes are cut from; empty for all other sides."""
    since: str = ""
    """When the fault began, in RFC 3339."""
    id: str = ""
    """Identifies the fault, even after some of its nodes have been healed."""

    @property
    def state(self) -> str:
        """The state of the nodes in words, such as "stopped" or "isolated from node-3"."""
        state = _STATES[self.kind]
        return f"{state} from {format_names(self.peers)}" if self.peers else state

    @property
    def heal_command(self) -> str:
        """The command that ends this fault. If it has many nodes, that ends all faults."""
        names = sorted(self.nodes) if len(self.nodes) <= NAMES_SHOWN_MAX else []
        return " ".join(["pybernetes node heal", *names])

    def cuts(self, side: str, other_side: str) -> bool:
        """Return whether this fault keeps packets from passing between two sides."""
        has_side = side in self.nodes
        has_other_side = other_side in self.nodes
        if self.kind is not Kind.ISOLATE:
            return has_side or has_other_side
        if not self.peers:
            return has_side != has_other_side
        return (has_side and other_side in self.peers) or (has_other_side and side in self.peers)

    def describe(self) -> str:
        """Return a sentence without its period, such as "node-2 and node-3 are paused"."""
        verb = "is" if len(self.nodes) == 1 else "are"
        return f"{format_names(self.nodes)} {verb} {self.state}"


@dataclass(frozen=True, slots=True)
class NodeFaults:
    """All active faults of a cluster."""

    faults: tuple[Fault, ...] = ()
    networks: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The CIDRs with the addresses of a node and its pods, by node.

    They are recorded for the nodes and peers of the faults, so that a proxy can enforce the faults
    while the API server is down. Simulated nodes have none.
    """

    def __bool__(self) -> bool:
        return bool(self.faults)

    def of(self, node: str) -> list[Fault]:
        """Return the faults of a node. Those that name it only as a peer do not count."""
        return [fault for fault in self.faults if node in fault.nodes]

    def has(self, kind: Kind, node: str) -> bool:
        """Return whether a node has a fault of this kind."""
        return any(fault.kind is kind for fault in self.of(node))

    def is_down(self, node: str) -> bool:
        """Return whether a node is stopped or paused."""
        return self.has(Kind.STOP, node) or self.has(Kind.PAUSE, node)

    def is_cut(self, side: str, other_side: str) -> bool:
        """Return whether no packet passes between two sides."""
        return any(fault.cuts(side, other_side) for fault in self.faults)

    def sides(self) -> set[str]:
        """Return all nodes and peers that the faults name."""
        return {side for fault in self.faults for side in fault.nodes | fault.peers}

    def with_fault(self, new: Fault, networks: Mapping[str, tuple[str, ...]]) -> NodeFaults:
        """Return the faults with one more, whose nodes and peers have these `networks`.

        Repeating a fault changes nothing. Stopping a paused node ends its pause.
        """
        faults = self.faults
        if new.kind is Kind.ISOLATE:
            is_repeated = any(replace(old, since=new.since, id=new.id) == new for old in faults)
        else:
            nodes = frozenset(node for node in new.nodes if not self.has(new.kind, node))
            new = replace(new, nodes=nodes)
            is_repeated = not nodes
        if is_repeated:
            return self
        if new.kind is Kind.STOP:
            faults = _without(faults, new.nodes, only_kind=Kind.PAUSE)
        return NodeFaults((*faults, new), {**self.networks, **networks})

    def healed(self, nodes: Collection[str]) -> NodeFaults:
        """Return the faults that remain when these nodes are in none, not even as peers."""
        return self._reduced_to(_without(self.faults, frozenset(nodes)))

    def ended(self, ids: Collection[str]) -> NodeFaults:
        """Return the faults other than those with these IDs."""
        return self._reduced_to(tuple(fault for fault in self.faults if fault.id not in ids))

    def _reduced_to(self, faults: tuple[Fault, ...]) -> NodeFaults:
        remaining = NodeFaults(faults)
        sides = remaining.sides()
        networks = {node: cidrs for node, cidrs in self.networks.items() if node in sides}
        return replace(remaining, networks=networks)


def _without(
    faults: Iterable[Fault], nodes: frozenset[str], only_kind: Kind | None = None
) -> tuple[Fault, ...]:
    """Take some nodes out of faults, and drop the faults that have no effect then."""
    remaining = []
    for fault in faults:
        if only_kind not in (None, fault.kind):
            remaining.append(fault)
            continue
        smaller = replace(fault, nodes=fault.nodes - nodes, peers=fault.peers - nodes)
        has_lost_its_peers = bool(fault.peers) and not smaller.peers
        if smaller.nodes and not has_lost_its_peers:
            remaining.append(smaller)
    return tuple(remaining)


def format(faults: NodeFaults) -> bytes:
    """Return the faults as one line of JSON."""
    entries = [
        {
            "kind": fault.kind,
            "nodes": sorted(fault.nodes),
            "peers": sorted(fault.peers),
            "since": fault.since,
            "id": fault.id,
        }
        for fault in faults.faults
    ]
    return json.dumps({"faults": entries, "networks": faults.networks}).encode()


def parse(content: bytes) -> NodeFaults:
    """Undo `format`. Raises ValueError."""
    try:
        document = json.loads(content)
        faults = tuple(
            Fault(
                kind=Kind(entry["kind"]),
                nodes=frozenset(entry["nodes"]),
                peers=frozenset(entry["peers"]),
                since=entry["since"],
                id=entry["id"],
            )
            for entry in document["faults"]
        )
        networks = {node: tuple(cidrs) for node, cidrs in document["networks"].items()}
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"not a record of node faults: {error!r}") from error
    return NodeFaults(faults, networks)
