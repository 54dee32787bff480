"""Creates the parts of pybernetes-store, connects them and starts their tasks."""

import asyncio
import random
from contextlib import AsyncExitStack

from pybernetes.component.clock import SystemClock
from pybernetes.component.metrics import Metrics
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S, Service
from pybernetes.component.tls import tls_files
from pybernetes.contracts import store_clients
from pybernetes.logs import get_logger
from pybernetes.transport.http.front import Front

from .config import Config
from .core.state import Applied
from .keyspace.authorized_store import Tokens
from .keyspace.candidates import Candidates
from .keyspace.watching import Hub
from .member.replica import open_replica
from .metrics import StoreMetrics
from .raft.node import Node
from .servicers.services import register
from .status_http import StatusPages
from .storage.directory import locked_directory
from .storage.disk import NoFsyncDisk, SystemDisk
from .storage.space import Reserve

RESPONSE_BYTES_MAX = 2**31 - 1
"""Maximum response size, as in etcd: kube-apiserver reads up to 10,000 keys at once."""

log = get_logger("store")


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Load the state from disk, connect to the other members and start serving."""
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    directory = resources.enter_context(locked_directory(config.data_dir))
    rng = random.SystemRandom()
    disk_reserve = Reserve(directory)  # spare space, to keep serving when the disk is full
    resources.callback(disk_reserve.close)
    disk = NoFsyncDisk(disk_reserve) if config.unsafe_no_fsync else SystemDisk(disk_reserve)
    replica = await open_replica(
        config, directory, disk, tls, SystemClock(), rng, space=disk_reserve
    )
    store = replica.store
    hub = replica.hub  # delivers changes to the clients' watches

    rpc = RpcServer(
        config.listen,
        tls,
        send_max=RESPONSE_BYTES_MAX,
        own_client_name=store_clients.API_SERVER_USER,
    )
    tokens = Tokens(store, rng, config.auth_token_ttl)
    candidates = Candidates(store, hub, rng)  # the clients that wait for a lock or an election
    register(
        rpc,
        store,
        hub,
        peers=replica.peers,
        transfers=replica.transfers,
        tokens=tokens,
        candidates=candidates,
        rng=rng,
    )

    metrics = Metrics(StoreMetrics(store, hub, replica.journal, rpc).collect)
    # On a shared port, the HTTP server listens and hands gRPC connections to the RPC server.
    shares_port = config.metrics_listen == config.listen and tls is None
    accept_grpc = rpc.accept if shares_port else None
    http_server = Front(StatusPages(store, metrics).serve, tasks, SystemClock(), grpc=accept_grpc)
    if config.metrics_listen and not shares_port:
        await http_server.start(config.metrics_listen)

    close_peer_listener = await replica.start(tasks)
    resources.callback(close_peer_listener)
    # A leader whose disk is full hands its leadership over to another member.
    tasks.create_task(disk_reserve.run(on_full=replica.hand_over))
    tasks.create_task(candidates.run())
    tasks.create_task(tokens.run())
    tasks.create_task(_notify_progress(hub, config.progress_s()))
    await rpc.start(is_serving=False, binds=not shares_port)
    if shares_port:
        await http_server.start(config.listen)
    tasks.create_task(_report_health(store.node, rpc))

    async def drain() -> None:
        await replica.step_down()
        await rpc.drain(DRAIN_GRACE_S)
        await http_server.drain(0)

    return Service(drain=drain)


async def _notify_progress(hub: Hub, interval_s: float) -> None:
    """Periodically send progress notifications to idle watches, until cancelled."""
    while True:
        await asyncio.sleep(interval_s)
        hub.notify_progress()


async def _report_health(node: Node[Applied], rpc: RpcServer) -> None:
    """Report SERVING on the gRPC health service while the cluster has a leader."""
    while True:
        await node.wait_for_leader()
        log.info("leader known", leader=node.engine.leader, term=node.engine.term)
        rpc.set_serving(True)
        await node.wait_for_leader_loss()
        log.warning("no leader", term=node.engine.term)
        rpc.set_serving(False)
