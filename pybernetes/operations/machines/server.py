"""Starts the Machines service and its background tasks, in the agent of a control-plane machine.

One port serves both gRPC and a plain GET of the CA certificate, which a joining machine does not
have yet.
"""

import asyncio
import random
from collections.abc import Callable
from contextlib import AsyncExitStack
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.informer import Informer
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component import run
from pybernetes.component.clock import SystemClock
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.server import RpcServer
from pybernetes.component.tls import status_ssl_context
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.rpc.machines import v1_pb2 as pb
from pybernetes.rpc.machines.v1_pb2_grpc import MachinesServicer, add_MachinesServicer_to_server
from pybernetes.transport.http.front import Front
from pybernetes.transport.http.reply import Reply
from pybernetes.transport.http.request import Request

from ..nodes.joining import NAMESPACE
from . import fencing, local, roster, rotation_follower, store_members
from .client import CA, RETRY_FIRST_S, RETRY_MAX_S
from .service import Service

REQUEST_BYTES_MAX: Final = 64 << 10
API_TIMEOUT_S: Final = 5.0
"""The API call timeout; shorter than the clients' timeout, so that they receive the real error."""
DRAIN_S: Final = 1.0

log = get_logger("machines")


async def start(
    spec: ClusterSpec,
    tasks: asyncio.TaskGroup,
    resources: AsyncExitStack,
    *,
    report_now: Callable[[], None],
    has_reported: asyncio.Event,
) -> run.Service:
    """Start the service, which refuses calls until the store and the API are available.

    `report_now` makes the agent send its next status report at once. `has_reported` is set when the
    cluster has accepted its first one. Raises OSError.
    """
    tls = fencing.credentials(spec)
    channel = await resources.enter_async_context(dial(f"file:{spec.api_servers_file}", tls))
    client = ObjectsClient(channel, field_manager="pybernetes-machine", timeout_s=API_TIMEOUT_S)
    store = await resources.enter_async_context(store_members.connect(spec))
    selector = f"metadata.name={roster.NAME}"
    roster_informer = Informer(
        client, Secret, namespace=NAMESPACE, field_selector=selector, rng=random.Random()
    )
    servicer = Service(spec, client, store, roster_informer)
    rpc, shutdown_handle = await _listen(spec, servicer, tasks, servicer.wake)
    tasks.create_task(roster_informer.run(), name="roster")
    tasks.create_task(servicer.keep_fencing(), name="fencing")
    tasks.create_task(servicer.record_new_nodes(), name="new-nodes")

    async def become_ready() -> None:
        await _register(servicer)
        report_now()  # the agent may be backing off, because this service has refused it so far
        # The health status also tells the supervisor that the agent is ready.
        await has_reported.wait()
        rpc.set_serving(True)

    def on_keys_installed() -> None:
        servicer.wake()  # other machines' long polls then check for changes
        report_now()

    tasks.create_task(become_ready(), name="register")
    tasks.create_task(rotation_follower.follow(spec, client, on_keys_installed), name="rotation")
    return shutdown_handle


async def start_fenced(spec: ClusterSpec, tasks: asyncio.TaskGroup) -> run.Service:
    """Start the service of a fenced machine.

    It serves only the Fence call, which tells other machines of the restore. Raises OSError.
    """
    rpc, shutdown_handle = await _listen(
        spec, fencing.Fenced(spec), tasks, wake_long_polls=lambda: None
    )
    rpc.set_serving(True)
    return shutdown_handle


async def _listen(
    spec: ClusterSpec,
    servicer: MachinesServicer,
    tasks: asyncio.TaskGroup,
    wake_long_polls: Callable[[], None],
) -> tuple[RpcServer, run.Service]:
    """Start the gRPC server; return it, and the handle with which the caller shuts it down.

    The shutdown calls `wake_long_polls`, so that waiting calls do not delay it.
    """
    tls = fencing.credentials(spec)
    rpc = RpcServer(local.own_server(spec), tls, receive_max=REQUEST_BYTES_MAX)
    add_MachinesServicer_to_server(servicer, rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Machines"].full_name)

    async def serve_ca(request: Request, reply: Reply) -> None:
        if (request.method, request.path) == ("GET", f"/{CA}"):
            headers = (("Content-Type", "application/x-pem-file"),)
            await reply.respond(200, headers, tls.ca.read_bytes())
        else:
            await reply.respond(404, (("Content-Type", "text/plain"),), b"404 page not found\n")

    # `Front` owns the port. It passes gRPC calls to `rpc`, and other requests to `serve_ca`.
    front = Front(serve_ca, tasks, SystemClock(), context=status_ssl_context(tls), grpc=rpc.accept)
    await front.start(rpc.listen)
    await rpc.start(is_serving=False, binds=False)

    async def drain() -> None:
        rpc.health.end()
        wake_long_polls()
        await front.drain(DRAIN_S)
        await rpc.drain(DRAIN_S)

    return rpc, run.Service(drain)


async def _register(servicer: Service) -> None:
    """Add this machine to the roster, with retries."""
    delay_s = RETRY_FIRST_S
    while True:
        try:
            await servicer.register()
        except ApiError as error:  # e.g. while the store member is a learner
            log.info("not serving yet", error=error.message)
            await asyncio.sleep(delay_s)
            delay_s = min(delay_s * 2, RETRY_MAX_S)
        else:
            return
