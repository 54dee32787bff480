"""Builds and starts the service that simulates nodes.

Its optional configuration file (`config.config`) may change while the service runs.
"""

import asyncio
import random
from contextlib import AsyncExitStack, aclosing

from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.service_channel import dial_api_server
from pybernetes.component import fault_directory, fault_enforcer
from pybernetes.component.clock import cluster_clock
from pybernetes.component.rpc.progress import Progress, serve_progress
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.run import DRAIN_GRACE_S, Service
from pybernetes.component.tls import tls_files
from pybernetes.rpc.node import v1_pb2, v1_pb2_grpc

from ..core.simulated.settings import Settings
from .agent import SimulatedAgent
from .config import Config
from .faults import SimulatedEnforcer
from .nodes import Nodes
from .pods import Pods
from .settings import changes, read
from .volumes import Volumes


async def start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    """Register the nodes, then start running their pods."""
    settings = read(config.config, config.nodes)
    tls = tls_files(config.tls_ca, config.tls_cert, config.tls_key)
    clock = cluster_clock()
    rng = random.Random()
    channel = await resources.enter_async_context(dial_api_server(config.apiserver, tls))
    progress = Progress()
    client = ObjectsClient(channel, field_manager="simulated-nodes", progress=progress)
    informers = Informers(client, tasks, managed_fields=False)
    nodes = Nodes(
        client,
        informers,
        settings,
        agent=config.listen,
        clock=clock,
        rng=rng,
        release=config.release,
    )
    pods = Pods(client, nodes, settings.pods, clock, rng)
    volumes = Volumes(client, informers, nodes)
    rpc = RpcServer(config.listen, tls)
    agent = SimulatedAgent(client, nodes, pods)
    v1_pb2_grpc.add_NodeAgentServicer_to_server(agent, rpc.server)
    # Announce the service for gRPC reflection and health checks.
    rpc.add(v1_pb2.DESCRIPTOR.services_by_name["NodeAgent"].full_name)
    serve_progress(progress, rpc)
    if config.node_faults is not None:  # before any heartbeat, which a down node must not send
        enforcer = SimulatedEnforcer(config.node_faults, nodes, rng)
        await resources.enter_async_context(
            fault_enforcer.serving(config.node_faults, fault_directory.SIMULATED, enforcer, tasks)
        )
    informers.start()
    tasks.create_task(client.watches.report(rpc.health), name="stale-watches")
    await tasks.create_task(nodes.register(), name="register")
    tasks.create_task(nodes.run(), name="nodes")
    tasks.create_task(pods.run(), name="pods")
    tasks.create_task(volumes.run(), name="volumes")
    if config.config is not None:
        tasks.create_task(_follow(config, settings, nodes, pods), name="settings")
    await rpc.start()
    return Service(drain=lambda: rpc.drain(DRAIN_GRACE_S))


async def _follow(config: Config, settings: Settings, nodes: Nodes, pods: Pods) -> None:
    """Apply changes of the configuration file until cancelled."""
    assert config.config is not None
    async with aclosing(changes(config.config, config.nodes, settings)) as updates:
        async for new_settings in updates:
            await pods.follow(new_settings.pods)
            await nodes.follow(new_settings)
