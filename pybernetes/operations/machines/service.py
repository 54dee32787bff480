"""The gRPC service pybernetes.machines.v1.Machines, which every control-plane machine serves.

A new machine calls Join. From then on its agent long-polls Sync, to report its status and to
receive the addresses of the control-plane machines and, on a worker, new certificates. Leave
removes the caller, and List serves `pybernetes status`. A machine authenticates with a random
secret, whose hash is its ID.

The rules for the roster are in `core`. Servers compare their epochs by calling Fence; see
`fencing`.
"""

import asyncio
import ipaddress
import random
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import Final

import msgspec
import orjson

from pybernetes.api.core_v1 import Node, Secret
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.server import Context, Identity, peer_identity
from pybernetes.logs import get_logger
from pybernetes.machinery.conditions import is_ready
from pybernetes.machinery.errors import ApiError, BadRequest, Conflict, Unauthorized, Unavailable
from pybernetes.rpc.machines import v1_pb2 as pb
from pybernetes.rpc.machines.v1_pb2_grpc import MachinesServicer

from ..nodes import joining
from . import client as calls
from . import control_plane_files, core, fencing, health, local, removal, roster, tokens
from .core import Machine, Machines
from .store_members import StoreMembers

WAIT_MAX_S: Final = 20.0
SECRET_CHARACTERS_MIN: Final = 32

log = get_logger("machines")


class Service(MachinesServicer):
    """The Machines service implementation. Handlers raise ApiError."""

    def __init__(
        self,
        spec: ClusterSpec,
        client: ObjectsClient,
        store: StoreMembers | None,
        records: Informer[Secret],
    ) -> None:
        """The informer `records` must watch the roster's Secret."""
        self._spec = spec
        self._client = client
        self._store_members = store
        self._cached_roster: Machines = {}
        """The roster, which may be stale."""
        self._cached_servers: list[pb.Server] = []
        self._changed = asyncio.Event()
        """Set and then replaced by `wake`. A waiter that holds the old event misses no change."""
        self._is_registered = False
        self._fence = fencing.Fence(spec)
        records.add_handler(lambda _old, new: self._on_roster(roster.decode(new)))

    async def register(self) -> None:
        """Add this machine to the roster if necessary, and start to accept calls.

        After a restore, this also removes the machines whose name or address it has taken.
        """
        spec = self._spec
        machine_id = core.id_of(local.secret(self._spec))
        local_machine = Machine(
            name=spec.machine,
            state=core.MEMBER,
            is_control_plane=True,
            subnet=spec.first_subnet,
            nodes=spec.nodes,
            report=_decode_report(calls.report(spec)),
            epoch=spec.epoch,
        )
        if self._store_members is not None:
            await self._store_members.advertise(local_machine.peer)
        old_roster = await roster.read(self._client)
        for other_id, new_record in core.register(old_roster, machine_id, local_machine).items():
            if new_record is not None and new_record.state == core.REMOVED:
                nodes = [
                    name
                    for name in old_roster[other_id].node_names
                    if name not in local_machine.node_names
                ]
                await removal.revoke(self._client, other_id, nodes)
        await roster.change(
            self._client, lambda current: core.register(current, machine_id, local_machine)
        )
        self._is_registered = True

    async def keep_fencing(self) -> None:
        """Exchange epochs with the other control-plane machines, present and former, forever."""
        while True:
            changed = self._changed
            unfenced_machines = [
                machine for machine in self._cached_roster.values() if machine.unfenced
            ]
            addresses = [
                machine.unfenced for machine in unfenced_machines if machine.state != core.REMOVED
            ]
            addresses += local.read_servers(local.servers_file(self._spec))
            # `server.machines` is the address of that server's Machines service.
            addresses += [server.machines for server in self._cached_servers]
            removed_addresses = {machine.unfenced for machine in unfenced_machines}.difference(
                addresses
            )
            acknowledged = await self._fence.exchange(addresses, removed_addresses)
            if core.fenced(self._cached_roster, acknowledged):
                try:
                    await roster.change(self._client, partial(core.fenced, reached=acknowledged))
                except ApiError as error:
                    log.warning("cannot record who was fenced", error=error.message)
            with suppress(TimeoutError):
                async with asyncio.timeout(fencing.INTERVAL_S):
                    await changed.wait()

    async def record_new_nodes(self) -> None:
        """Record in the roster when the Node of a newly joined machine appears, forever.

        From then on a missing Node means that it was deleted, and a new machine may take its name.
        """
        while True:
            changed = self._changed
            async with asyncio.TaskGroup() as tasks:
                waits = [
                    tasks.create_task(self._record_node(machine_id, machine.name))
                    for machine_id, machine in self._cached_roster.items()
                    if machine.awaits_node
                ]
                await changed.wait()
                for wait in waits:
                    wait.cancel()

    async def _record_node(self, machine_id: str, name: str) -> None:
        """Wait until the Node `name` exists, and note that in its machine's record."""
        selector = f"metadata.name={name}"
        exists = asyncio.Event()
        nodes = Informer(self._client, Node, field_selector=selector, rng=random.Random())
        nodes.add_handler(lambda _old, _new: exists.set())
        async with asyncio.TaskGroup() as tasks:
            watch = tasks.create_task(nodes.run())
            await exists.wait()
            watch.cancel()
        while True:
            try:
                await roster.change(self._client, partial(core.node_seen, id=machine_id))
                return
            except ApiError as error:
                log.warning("cannot record a new Node", name=name, error=error.message)
                await asyncio.sleep(calls.RETRY_MAX_S)

    async def Fence(self, request: pb.FenceRequest, context: Context) -> pb.FenceReply:
        """Exchange epochs."""
        return self._fence.respond(request, context)

    def wake(self) -> None:
        """Wake the waiting Sync calls, so that they check for changes."""
        self._changed.set()
        self._changed = asyncio.Event()

    def _on_roster(self, machines: Machines) -> None:
        """Cache a new roster. Wake the waiters if a server or a machine's state has changed."""

        def states(records: Machines) -> dict[str, str]:
            return {machine_id: machine.state for machine_id, machine in records.items()}

        old_servers = self._cached_servers
        old_states = states(self._cached_roster)
        self._cached_servers = self._servers_of(machines)
        self._cached_roster = machines
        roster.save_copy(self._spec, machines)
        if self._cached_servers != old_servers or states(machines) != old_states:
            self.wake()

    async def Join(self, request: pb.JoinRequest, context: Context) -> pb.JoinReply:
        """Add the calling machine to the roster, and return what it needs to start."""
        self._require_registered()
        if len(request.secret) < SECRET_CHARACTERS_MIN:
            raise BadRequest(f"secret: must have at least {SECRET_CHARACTERS_MIN} characters")
        spec = self._spec
        client = self._client
        machine_id = core.id_of(request.secret)
        await self._authorize_join(machine_id, request)
        report = _decode_report(request.report)
        requested = Machine(
            name=request.name,
            state=core.JOINING,
            is_control_plane=request.control_plane,
            subnet=request.subnet,
            report=report if self._store_members else msgspec.structs.replace(report, peer_port=0),
            epoch=spec.epoch,
        )
        node_identity = Identity(f"system:node:{requested.name}", ("system:nodes",))
        is_node = peer_identity(context) == node_identity
        machines = await self._admit(machine_id, requested, is_node=is_node)
        machine = machines[machine_id]
        log.info("machine joins", name=machine.name, role=machine.role, address=report.address)
        reply = pb.JoinReply(
            subnet=machine.subnet, servers=self._servers_of(machines), transport=spec.transport
        )
        settings = control_plane_files.settings_of(spec, control_plane_files.WORKER_SETTINGS)
        if not machine.is_control_plane:
            await joining.authorize_proxy(client, machine_id, can_renew=False)
        elif request.token or (machine.state == core.JOINING and fencing.holds_keys(context)):
            # The cluster's keys go only to a caller that has a token, or proves that it has them
            # already.
            shared = control_plane_files.collect(spec)
            settings = shared.settings
            reply.environment.update(shared.environment)
            reply.files.update(shared.files)
        if self._store_members is not None and machine.peer and machine.state == core.JOINING:
            reply.store_peers.extend(await self._store_members.add_learner(machine.peer))
        reply.settings = orjson.dumps(settings)
        return reply

    async def _authorize_join(self, machine_id: str, request: pb.JoinRequest) -> None:
        """Raise unless the caller has a valid token or is known, and is in no other cluster."""
        if request.token:
            await tokens.check(
                self._client, self._spec, request.token, is_control_plane=request.control_plane
            )
        elif machine_id not in await roster.read(self._client):
            raise Unauthorized("the cluster does not know this machine: it needs a --token")
        if request.cluster_id not in ("", self._spec.cluster_id):
            raise Conflict(
                f"{request.name} belongs to another cluster; nothing was changed. First run"
                " `pybernetes leave`, or `pybernetes down --purge` if it is that cluster's"
                " only control-plane machine, which deletes that cluster"
            )

    async def _admit(self, machine_id: str, requested: Machine, *, is_node: bool) -> Machines:
        """Record a machine, after removing those that it replaces; return the new roster.

        `is_node` says that the caller has the client certificate of the Node whose name it
        requests.
        """
        spec = self._spec
        client = self._client
        old_roster = await roster.read(client)
        node_list = await client.list(Node)
        subnet_by_node = {
            node.metadata.name: _subnet_number(spec, node.spec.pod_cidr) for node in node_list.items
        }

        def admission_changes(current: Machines) -> core.Changes:
            return {
                machine_id: core.admit(
                    current, machine_id, requested, subnet_by_node, is_node=is_node
                )
            }

        is_new = machine_id not in old_roster
        replaced_ids = core.replaced_by(old_roster, requested, subnet_by_node) if is_new else []
        if replaced_ids:
            # Try the admission first: a join that is refused for another reason must remove
            # nothing.
            admission_changes(
                {
                    other_id: machine
                    for other_id, machine in old_roster.items()
                    if other_id not in replaced_ids
                }
            )
            for other_id in replaced_ids:
                log.info(
                    "removing a machine whose Node was deleted", name=old_roster[other_id].name
                )
                await removal.complete(client, self._store_members, other_id)
        return await roster.change(client, admission_changes)

    async def Sync(self, request: pb.SyncRequest, context: Context) -> pb.SyncReply:
        """Record a report, and wait until there is an update for the machine."""
        machine_id, machines = await self._authenticate(request.secret)
        caller = machines[machine_id]
        self._check_epoch(caller, request.epoch)
        report = _decode_report(request.report)
        core.check_report(report, is_control_plane=caller.is_control_plane)
        if caller.state == core.JOINING and self._store_members and caller.peer:
            await self._store_members.promote(caller.peer)
        if core.reported(machines, machine_id, report):
            machines = await roster.change(
                self._client, lambda current: core.reported(current, machine_id, report)
            )
        changed = self._changed
        reply = self._sync_reply(machine_id, machines, request)
        # A reply that only repeats the caller's own list of servers has no news.
        is_up_to_date = reply == pb.SyncReply(servers=request.servers)
        if is_up_to_date and request.wait_seconds > 0:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(request.wait_seconds, WAIT_MAX_S)):
                    await changed.wait()
            if machine_id in self._cached_roster:
                reply = self._sync_reply(machine_id, self._cached_roster, request)
        return reply

    def _check_epoch(self, machine: Machine, epoch: int) -> None:
        """Raise Unavailable if a restore separates the caller from this machine."""
        # A worker may be behind: the reply gives it the new epoch.
        is_behind = epoch < self._spec.epoch and machine.is_control_plane
        is_ahead = epoch > self._spec.epoch
        if machine.state != core.REMOVED and (is_behind or is_ahead):
            raise Unavailable(f"{self._spec.machine} is on the other side of a restore")

    def _sync_reply(
        self, machine_id: str, machines: Machines, request: pb.SyncRequest
    ) -> pb.SyncReply:
        """Build the reply to Sync.

        It has the servers, the epoch if the caller's is older, and any new certificates of a
        worker.
        """
        machine = machines[machine_id]
        if machine.state == core.REMOVED:
            return pb.SyncReply(removed=True)
        servers = (
            self._cached_servers if machines is self._cached_roster else self._servers_of(machines)
        )
        epoch = self._spec.epoch if request.epoch < self._spec.epoch else 0
        reply = pb.SyncReply(servers=servers, epoch=epoch)
        if not machine.is_control_plane:
            from . import worker_certificates  # loads the cryptography package

            worker = replace(self._spec, machine=machine.name, first_subnet=machine.subnet)
            reply.certificates.update(
                worker_certificates.renew(worker, machine_id, request.certificates)
            )
        return reply

    async def Leave(self, request: pb.LeaveRequest, context: Context) -> pb.LeaveReply:
        """Remove the calling machine."""
        machine_id, machines = await self._authenticate(request.secret)
        name = machines[machine_id].name
        if name == self._spec.machine:
            servers = core.servers(await roster.read(self._client))
            if any(server.name != name for server in servers):
                # Without its store member, this server could not finish the removal.
                raise Unavailable(f"{name} must leave through another control-plane machine")
        step = removal.complete if request.has_stopped else removal.begin
        await step(self._client, self._store_members, machine_id)
        log.info("machine leaves", name=name, has_stopped=request.has_stopped)
        return pb.LeaveReply()

    async def List(self, request: pb.ListMachinesRequest, context: Context) -> pb.ListMachinesReply:
        """List the machines."""
        machine_id, _ = await self._authenticate(request.secret)
        machines = core.present(await roster.read(self._client))
        if machine_id not in machines:
            raise Unauthorized("this machine was removed from the cluster")
        nodes = (await self._client.list(Node)).items
        ready_nodes = {node.metadata.name for node in nodes if is_ready(node)}
        leader_address = await self._store_members.leader() if self._store_members else ""
        problems = await health.problems(self._spec, self._client, machines)
        reply = pb.ListMachinesReply()
        for machine in machines.values():
            is_healthy = machine.name in ready_nodes and machine.name not in problems
            readiness = "Ready" if is_healthy else "NotReady"
            reply.machines.add(
                name=machine.name,
                role=machine.role,
                state=readiness if machine.state == core.MEMBER else machine.state,
                is_leader=bool(leader_address) and machine.peer == leader_address,
                report=pb.Report(**msgspec.structs.asdict(machine.report)),
                is_unfenced=bool(machine.unfenced),
                problem=problems.get(machine.name, ""),
            )
        return reply

    def _servers_of(self, machines: Machines) -> list[pb.Server]:
        """Return this epoch's servers. After a restore, the cached roster may have older ones."""
        reports = (
            machine.report
            for machine in core.servers(machines)
            if machine.epoch == self._spec.epoch
        )
        return [
            pb.Server(
                api=f"{report.address}:{report.api_port}",
                machines=f"{report.address}:{report.port}",
            )
            for report in reports
        ]

    def _require_registered(self) -> None:
        if not self._is_registered:
            raise Unavailable(f"{self._spec.machine} is starting, or its store has no quorum")

    async def _authenticate(self, secret: str) -> tuple[str, Machines]:
        """Return the caller's ID, and a roster that has it."""
        self._require_registered()
        machine_id = core.id_of(secret)
        machines = (
            self._cached_roster
            if machine_id in self._cached_roster
            else await roster.read(self._client)
        )
        if machine_id not in machines:
            raise Unauthorized("the cluster does not know this machine; join it with a new token")
        return machine_id, machines


def _decode_report(message: pb.Report) -> core.Report:
    return core.Report(**{name: getattr(message, name) for name in core.Report.__struct_fields__})


def _subnet_number(spec: ClusterSpec, cidr: str) -> int:
    """Return which /24 of the pod network a Node's CIDR starts in; 0 if it is outside."""
    pod_network = ipaddress.ip_network(spec.pod_cidr)
    first_address = cidr.partition("/")[0]
    address = ipaddress.ip_address(first_address or pod_network.network_address)
    return address.packed[2] if address in pod_network else 0  # the third byte: 7 for 10.244.7.0
