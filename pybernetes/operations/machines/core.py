"""The records of a cluster's machines, and the pure rules for changing them.

A record moves through these states:

    (none)      -> Joining      `admit`: the machine has called Join
    (none)      -> Member       `register`: a control-plane machine adds itself
    Joining     -> Member       `reported`: its agent has sent the first report
    Member      -> Leaving      `begin_leaving`; `cancel_leaving` undoes it
    Leaving     -> Removed      `forget`: a tombstone stays, so the machine stops if it comes back
    Member      -> MustRejoin   `register`: the cluster was restored on another machine
    MustRejoin  -> Joining      `admit`

Most rules change nothing themselves: they return `Changes`, which the caller stores.

After a restore, a former control-plane machine is *unfenced* until it has learned of the new epoch.
A *subnet* is the number of a /24 in the pod network.
"""

import hashlib
import ipaddress
from collections.abc import Container, Iterable, Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from pybernetes.cluster.spec import NODES_MAX
from pybernetes.cluster.validation import machine_name_problems
from pybernetes.machinery.errors import BadRequest, Conflict, Forbidden
from pybernetes.machinery.names import PORT_MAX

JOINING = "Joining"
MEMBER = "Member"
LEAVING = "Leaving"
REMOVED = "Removed"
MUST_REJOIN = "MustRejoin"
"""The state of a control-plane machine from an earlier epoch."""
REMOVED_MAX: Final = 500
"""How many removed machines are remembered, so that they stop if they come back."""
TEXT_MAX: Final = 64


class Report(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A machine's status report; see protos/pybernetes/rpc/machines/v1.proto."""

    address: str = ""
    api_port: int = 0
    port: int = 0
    """The port at which a control-plane machine answers other machines' calls, such as Join."""
    peer_port: int = 0
    """The port of the machine's store member; 0 if it has none."""
    version: str = ""
    certificates_expire: str = ""
    last_backup: str = ""
    rotation: int = 0
    """The serial number of the key rotation phase that the machine has installed."""


class Machine(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The cluster's record of one machine."""

    name: str
    state: str
    is_control_plane: bool = False
    subnet: int = 0
    """The /24 of the pod network that its first node has."""
    nodes: int = 1
    """The node count; above one only if the machine had several nodes before others joined."""
    report: Report = Report()
    removed_at: str = ""
    epoch: int = 0
    """The epoch in which the machine last joined."""
    unfenced: str = ""
    """For an unfenced machine, the `host:port` at which to tell it of the new epoch; else empty."""
    awaits_node: bool = False
    """Whether the machine has joined, and its Node has not been seen yet."""

    @property
    def role(self) -> str:
        """The role shown to users."""
        return "control-plane" if self.is_control_plane else "worker"

    @property
    def node_names(self) -> list[str]:
        """The names of its Nodes."""
        return [self.name, *(f"node-{number}" for number in range(2, self.nodes + 1))]

    @property
    def peer(self) -> str:
        """The address of its store member; empty if it has none."""
        report = self.report
        has_member = self.is_control_plane and report.peer_port
        return f"{report.address}:{report.peer_port}" if has_member else ""


Machines = Mapping[str, Machine]
"""Machine records by ID."""
Changes = Mapping[str, Machine | None]
"""Record updates by machine ID; None deletes a record."""


def id_of(secret: str) -> str:
    """Return the ID of the machine that has a secret. The secret itself is never stored."""
    return hashlib.sha256(secret.encode()).hexdigest()[:32]


def present(machines: Machines) -> dict[str, Machine]:
    """Return the machines that have not been removed, by ID, sorted by name."""
    remaining = ((id, machine) for id, machine in machines.items() if machine.state != REMOVED)
    return dict(sorted(remaining, key=lambda item: item[1].name))


def register(machines: Machines, id: str, local_machine: Machine) -> Changes:
    """Return the changes when a control-plane machine starts.

    The machine adds its own record if that is missing or from an earlier epoch. After a restore,
    the other records are from an earlier epoch too. A machine with the local machine's name or
    address is then removed, other control-plane machines must rejoin, and other workers stay.
    """
    is_recorded = id in machines and machines[id].epoch >= local_machine.epoch
    is_outdated = any(machine.epoch > local_machine.epoch for machine in machines.values())
    if is_recorded or is_outdated:
        return {}
    changes = {id: local_machine}
    for other_id, machine in present(machines).items():
        if other_id == id or machine.epoch >= local_machine.epoch:
            continue
        is_same_address = machine.report.address == local_machine.report.address
        must_be_fenced = machine.is_control_plane and not is_same_address
        address_to_fence = (
            f"{machine.report.address}:{machine.report.port}" if must_be_fenced else ""
        )
        if is_same_address or machine.name == local_machine.name:
            changes[other_id] = Machine(name=machine.name, state=REMOVED, unfenced=address_to_fence)
        elif must_be_fenced:
            changes[other_id] = replace(machine, state=MUST_REJOIN, unfenced=address_to_fence)
    return changes


def fenced(machines: Machines, reached: Container[str]) -> Changes:
    """Return the changes after the machines at some addresses have learned of this epoch."""
    return {
        id: replace(machine, unfenced="")
        for id, machine in machines.items()
        if machine.unfenced in reached
    }


def servers(machines: Machines) -> list[Machine]:
    """Return the control-plane machines that clients should use, by name."""
    members = (machine for machine in present(machines).values() if machine.state == MEMBER)
    return [machine for machine in members if machine.is_control_plane]


def check_report(report: Report, *, is_control_plane: bool) -> None:
    """Raise BadRequest for a report that must not be stored or shown."""
    try:
        address = ipaddress.IPv4Address(report.address)
    except ValueError as error:
        raise BadRequest(f"address: Invalid value: {error}") from None
    if address.is_loopback or address.is_unspecified or address.is_multicast:
        raise BadRequest(f"address: Invalid value: other machines cannot reach {address}")
    ports = (report.api_port, report.port, report.peer_port)
    lacks_server_port = is_control_plane and 0 in (report.api_port, report.port)
    if lacks_server_port or not all(0 <= port <= PORT_MAX for port in ports):
        raise BadRequest(f"ports: Invalid value: {ports}: must be 1 to {PORT_MAX}")
    for text in (report.version, report.certificates_expire, report.last_backup):
        if len(text) > TEXT_MAX or not text.isprintable():
            raise BadRequest(f"a report's texts must be printable, and at most {TEXT_MAX} long")


def admit(
    machines: Machines,
    id: str,
    requested: Machine,
    subnet_by_node: Mapping[str, int],
    *,
    is_node: bool = False,
) -> Machine:
    """Return the record of a machine that joins, perhaps again. Raises ApiError.

    In `subnet_by_node`, 0 stands for a Node that has no subnet in the pod network.
    `is_node` says that the caller has the client certificate of the Node named `requested.name`.
    """
    if problems := machine_name_problems(requested.name):
        raise BadRequest(f"--machine-name: Invalid value: {requested.name!r}: {problems[0]}")
    check_report(requested.report, is_control_plane=requested.is_control_plane)
    others = [machine for other_id, machine in present(machines).items() if other_id != id]
    _require_unique(requested, others)
    if (recorded := machines.get(id)) is not None:
        return _readmit(recorded, requested)
    # If a machine joined after the backup was taken, the restored cluster has no record of it. Its
    # Node may have registered again all the same, and is then no conflict.
    is_own_node = is_node and subnet_by_node.get(requested.name) == requested.subnet
    if requested.name in subnet_by_node and not is_own_node:
        raise Conflict(
            f"the cluster already has a Node named {requested.name}; delete it if this machine"
            " replaces it, or use another --machine-name"
        )
    used_subnets = [subnet for name, subnet in subnet_by_node.items() if name != requested.name]
    subnet = free_subnet(requested.subnet, others, used_subnets)
    return replace(requested, state=JOINING, subnet=subnet, awaits_node=True)


def replaced_by(machines: Machines, requested: Machine, node_names: Container[str]) -> list[str]:
    """Return the IDs of the machines whose name or address a new one may take.

    Those are the machines whose Nodes have been deleted. `node_names` lists all Nodes, and must
    have been read after `machines`. A worker never replaces a control-plane machine.
    """
    replaced = []
    for id, machine in present(machines).items():
        has_sufficient_role = requested.is_control_plane or not machine.is_control_plane
        is_still_joining = machine.awaits_node or machine.state == JOINING
        is_gone = not is_still_joining and not any(
            name in node_names for name in machine.node_names
        )
        if _collides(requested, machine) and has_sufficient_role and is_gone:
            replaced.append(id)
    return replaced


def node_seen(machines: Machines, id: str) -> Changes:
    """Return the change after a machine has registered its Node."""
    return {id: replace(machines[id], awaits_node=False)} if id in machines else {}


def _collides(requested: Machine, other: Machine) -> bool:
    return requested.name in other.node_names or other.report.address == requested.report.address


def _require_unique(requested: Machine, others: Iterable[Machine]) -> None:
    for other in others:
        if _collides(requested, other):
            raise Conflict(
                f"the cluster already has the machine {other.name} at {other.report.address}; if"
                f" this one replaces it, first run `pybernetes remove {other.name}` on a"
                " control-plane machine; otherwise use another --machine-name and --address"
            )


def _readmit(recorded: Machine, requested: Machine) -> Machine:
    """Return the new record of a known machine that joins again. Raises ApiError."""
    if recorded.state in (LEAVING, REMOVED):
        raise Forbidden(f"{recorded.name} is leaving or was removed; run `pybernetes leave` first")
    if (recorded.name, recorded.role) != (requested.name, requested.role):
        raise Conflict(
            f"this machine has joined as the {recorded.role} machine {recorded.name}; to change its"
            " name or role, run `pybernetes leave` first"
        )
    if recorded.state == MUST_REJOIN:
        return replace(recorded, state=JOINING, epoch=requested.epoch, report=requested.report)
    if recorded.peer and recorded.peer != requested.peer:
        raise Conflict(
            f"this machine's store member is at {recorded.peer}; to change its address, run"
            " `pybernetes leave` first"
        )
    return replace(recorded, report=requested.report)


def reported(machines: Machines, id: str, report: Report) -> Changes:
    """Return the change after a report. Raises Conflict for another machine's address.

    The first report turns a Joining machine into a Member. Its store member can vote by then.
    """
    machine = machines.get(id)
    if machine is None or machine.state in (LEAVING, REMOVED, MUST_REJOIN):
        return {}
    changed = replace(machine, state=MEMBER, report=report, unfenced="")
    if report.address != machine.report.address:
        _require_unique(
            changed, (record for other_id, record in present(machines).items() if other_id != id)
        )
    return {} if changed == machine else {id: changed}


def free_subnet(preferred: int, others: Iterable[Machine], used_subnets: Iterable[int] = ()) -> int:
    """Return the `preferred` subnet if it is free, or else the lowest free one.

    The subnets above NODES_MAX are for nodes with a bootstrap kubeconfig. Raises Forbidden.
    """
    # A machine has one subnet for each of its nodes, and they are consecutive.
    used = (machine.subnet + i for machine in others for i in range(machine.nodes))
    free = set(range(1, NODES_MAX + 1)).difference(used, used_subnets)
    if not free:
        raise Forbidden(f"the cluster is full: it can have {NODES_MAX} machines")
    return preferred if preferred in free else min(free)


def begin_leaving(machines: Machines, id: str) -> Changes:
    """Return the change that takes a machine out of service.

    Raises Forbidden for the last control-plane machine.
    """
    machine = machines[id]
    if servers(machines) == [machine]:
        raise Forbidden(
            f"{machine.name} is the only control-plane machine; to delete the cluster, run"
            " `pybernetes down --purge` on every machine"
        )
    return {} if machine.state == REMOVED else {id: replace(machine, state=LEAVING)}


def cancel_leaving(machines: Machines, id: str) -> Changes:
    """Return the change that puts a machine back in service."""
    return {id: replace(machines[id], state=MEMBER)} if machines[id].state == LEAVING else {}


def forget(machines: Machines, id: str, now: str) -> Changes:
    """Return the changes that replace a machine's record with a tombstone."""
    tombstone_ids = [
        other_id
        for other_id, record in machines.items()
        if record.state == REMOVED and other_id != id
    ]
    tombstone_ids.sort(key=lambda other_id: machines[other_id].removed_at, reverse=True)
    machine = machines[id]
    tombstone = Machine(
        name=machine.name,
        state=REMOVED,
        removed_at=now,
        epoch=machine.epoch,
        unfenced=machine.unfenced,
    )
    # Keep REMOVED_MAX tombstones, including the new one.
    expired_ids = tombstone_ids[REMOVED_MAX - 1 :]
    deletions = dict.fromkeys(expired_ids)
    return {**deletions, id: tombstone}
