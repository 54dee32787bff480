"""The machine agent, which the supervisor runs on each machine of a multi-machine cluster.

The agent long-polls the control plane with Sync. Each request reports the machine's status, and
the reply decides what happens before the next request:

    the machine was removed    stop the machine and its pods; the polling ends
    servers or certificates    save them in the files that the services read
    a higher epoch             the cluster was restored: restart the node agent and the proxy
    an error                   log it, and wait a moment

The agent is ready only once the cluster has accepted its first report. That report completes a
join, and proves that the machine was not removed. `join`, `up` and the node agent wait for it.

On a control-plane machine, the agent also serves the Machines gRPC service, which answers Sync. If
that machine is fenced, its agent does not poll, but only tells callers of the restore.
"""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Final

from pybernetes.cluster import run_dir
from pybernetes.cluster.pki.layout import ROTATION
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.component.config import option
from pybernetes.component.run import Service, run
from pybernetes.linux import activation
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.machines import v1_pb2 as pb

from . import client as calls
from . import local

WAIT_S: Final = 20.0
"""The interval between reports, unless a tenth of the certificates' lifetime is shorter."""
RETRY_S: Final = 10.0
"""How long a call is retried before its error is logged."""

log = get_logger("machine")


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The agent reads its settings from cluster.json in its working directory."""

    fenced: bool = option(False, "changes with cluster.json, so that the supervisor restarts it")
    """The agent never reads this flag. It exists only to change the agent's command line."""


def main() -> int:
    """Run until SIGTERM; return the exit code."""
    return run("pybernetes-machine", Config, _start)


async def _start(_: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    spec = load(Path.cwd())
    if spec is None:
        raise ClusterError(f"there is no cluster in {Path.cwd()}")
    service = Service()
    has_reported = asyncio.Event()
    # Holds the timeout around the current Sync call, and is empty between calls.
    poll_timeouts: set[asyncio.Timeout] = set()

    def report_now() -> None:
        """Interrupt the current long poll, so that a new report is sent."""
        while poll_timeouts:
            poll_timeouts.pop().reschedule(asyncio.get_running_loop().time())

    if not spec.worker:
        from . import fencing, server

        if spec.fenced_by:
            fencing.enforce(spec)  # the previous agent may have died before enforcing the fence
            return await server.start_fenced(spec, tasks)
        service = await server.start(
            spec, tasks, resources, report_now=report_now, has_reported=has_reported
        )
    client = await resources.enter_async_context(
        calls.connect(calls.all_servers(spec), spec.pki / calls.CA)
    )
    tasks.create_task(_sync(spec, client, poll_timeouts, has_reported), name="sync")
    return service


async def _sync(
    spec: ClusterSpec,
    client: calls.Client,
    poll_timeouts: set[asyncio.Timeout],
    has_reported: asyncio.Event,
) -> None:
    """Long-poll the control plane; expiring one of `poll_timeouts` triggers a report at once."""
    servers: list[pb.Server] = []  # unknown, so the first call returns at once
    wait_s = min(WAIT_S, spec.certificate_lifetime_s / 10)
    while True:
        try:
            request = pb.SyncRequest(
                secret=local.secret(spec),
                report=calls.report(spec),
                servers=servers,
                certificates=calls.certificates(spec),
                wait_seconds=wait_s,
                epoch=spec.epoch,
            )
            async with asyncio.timeout(None) as poll_timeout:
                poll_timeouts.add(poll_timeout)
                try:
                    reply = await client.call(client.stub.Sync, request, RETRY_S, wait_s)
                finally:
                    poll_timeouts.discard(poll_timeout)
            if reply.removed:
                log.error("this machine was removed from the cluster; stopping it and its pods")
                return local.stop_removed(spec)
            calls.save(spec, request, reply)
            if reply.epoch > spec.epoch:
                spec = _follow_restore(spec, reply.epoch)
        except TimeoutError:  # `report_now` has interrupted the poll
            continue
        except (ApiError, ClusterError, OSError) as error:
            log.warning("cannot sync with the control plane", error=str(error))
            await asyncio.sleep(calls.RETRY_MAX_S)
            continue
        servers = list(reply.servers)
        has_reported.set()
        activation.notify(activation.SERVING)


def _follow_restore(spec: ClusterSpec, epoch: int) -> ClusterSpec:
    """Restart the node agent and the proxy, but not the pods, and save the new epoch.

    They must list again, because a restore into an external etcd makes revisions go backwards.
    """
    log.info("the cluster was restored; restarting the node agent and the proxy", epoch=epoch)
    pids = run_dir.running_pids(spec.run)
    service_pids = [pid for name, pid in pids.items() if name.startswith(("node-", "proxy"))]
    run_dir.end(service_pids, grace_s=0)
    # Forget the state of the latest key rotation: the backup may be from an earlier phase of it.
    (spec.pki / ROTATION).unlink(missing_ok=True)
    spec = replace(load(spec.data_dir) or spec, epoch=epoch)
    save(spec)
    return spec
