"""Stops the control planes that a restore or a quorum recovery has replaced.

A cluster's epoch is a number that grows with each restore or recovery. Control-plane machines keep
exchanging their epochs, with each other and with the machines from before a restore. The side with
the lower epoch is fenced: it stops its control plane, and keeps its pods and its data until it
rejoins.
"""

import asyncio
import os
import signal
from collections.abc import Iterable
from typing import Any, Final

import grpc

from pybernetes.cluster import run_dir
from pybernetes.cluster.pki import layout
from pybernetes.cluster.spec import ClusterSpec, load, save_fence
from pybernetes.component.rpc.server import Context, Identity, peer_identity
from pybernetes.component.tls import TlsFiles
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import Forbidden, Unavailable
from pybernetes.rpc.machines import v1_pb2 as pb
from pybernetes.rpc.machines.v1_pb2_grpc import MachinesServicer

from . import client as calls
from . import local

INTERVAL_S: Final = 5.0
TIMEOUT_S: Final = 3.0

log = get_logger("fencing")


def credentials(spec: ClusterSpec) -> TlsFiles:
    """Return the TLS credentials that identify a control-plane machine."""
    return TlsFiles(spec.pki / calls.CA, spec.pki / "machine.crt", spec.pki / "machine.key")


def holds_keys(context: Context) -> bool:
    """Return whether the caller has the certificate of a control-plane machine."""
    return peer_identity(context) == Identity(layout.MACHINE_USER, ("system:masters",))


class Fence:
    """One control-plane machine's side of the epoch exchange."""

    def __init__(self, spec: ClusterSpec) -> None:
        self._spec = spec
        self.known = pb.Epoch(
            number=max(spec.epoch, spec.fenced_epoch),
            server=spec.fenced_by or local.own_server(spec),
        )
        """The highest epoch that this machine has observed."""

    def respond(self, request: pb.FenceRequest, context: Context) -> pb.FenceReply:
        """Handle another machine's call. Raises Forbidden."""
        if not holds_keys(context):
            raise Forbidden("only a control-plane machine may call Fence")
        self._fence_if_outdated(request.epoch, is_removed=request.removed)
        return pb.FenceReply(epoch=self.known)

    async def exchange(self, servers: Iterable[str], removed: Iterable[str]) -> set[str]:
        """Exchange epochs with all these addresses concurrently.

        Return the addresses that reply with this machine's own epoch. The machines at the addresses
        in `removed` are also told that the cluster has removed them.
        """
        reached: set[str] = set()

        async def call(server: str, *, is_removed: bool) -> None:
            request = pb.FenceRequest(epoch=self.known, removed=is_removed)
            try:
                async with calls.connect(server, credentials(self._spec)) as client:
                    reply = await client.stub.Fence(request, timeout=TIMEOUT_S)
            except (grpc.aio.AioRpcError, OSError) as error:  # normal while a machine is down
                log.debug("no response", server=server, error=str(error))
                return
            self._fence_if_outdated(reply.epoch, is_removed=False)
            if reply.epoch.number == self._spec.epoch:
                reached.add(server)

        removed_servers = set(removed)
        async with asyncio.TaskGroup() as tasks:
            for server in {*servers, *removed_servers} - {local.own_server(self._spec)}:
                tasks.create_task(call(server, is_removed=server in removed_servers))
        return reached

    def _fence_if_outdated(self, epoch: pb.Epoch, *, is_removed: bool) -> None:
        """Fence this machine if another machine's epoch is the highest so far.

        If a restored cluster has removed this machine, stop its pods too.
        """
        spec = self._spec
        if is_removed and epoch.number > spec.epoch:
            log.error("the restored cluster has removed this machine; stopping it and its pods")
            local.stop_removed(spec)
        if epoch.number <= self.known.number:
            return
        log.error("the cluster was restored elsewhere; stopping the control plane", at=epoch.server)
        try:
            # Reload the spec, because `pybernetes up` may have changed its backup schedule.
            current = load(spec.data_dir) or spec
            save_fence(current, epoch.server, epoch.number)
        except OSError as error:  # a read-only disk must not leave a second cluster running
            log.error("cannot record that; killing the supervisor", error=str(error))
            if supervisor_pid := run_dir.supervisor_pid(spec.run):
                run_dir.end([supervisor_pid], grace_s=0)
        self.known = epoch
        enforce(spec)


class Fenced(MachinesServicer):
    """The Machines service of a fenced machine: it passes the higher epoch on."""

    def __init__(self, spec: ClusterSpec) -> None:
        self._fence = Fence(spec)

    async def Fence(self, request: pb.FenceRequest, context: Context) -> pb.FenceReply:
        """Exchange epochs."""
        return self._fence.respond(request, context)

    async def _refuse(self, request: Any, context: Context) -> Any:
        raise Unavailable(f"the cluster was restored elsewhere, at {self._fence.known.server}")

    Join = Sync = Leave = List = _refuse  # the service's other RPCs


def enforce(spec: ClusterSpec) -> None:
    """Stop a fenced machine's control plane, by making its supervisor reload cluster.json.

    Without a supervisor, the processes are killed directly.
    """
    if supervisor_pid := run_dir.supervisor_pid(spec.run):
        os.kill(supervisor_pid, signal.SIGUSR1)
    else:
        local.kill_control_plane(spec)
