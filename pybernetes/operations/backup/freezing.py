"""Pauses the containers that have a PVC on all nodes of a machine; see the agent's `Freezer`."""

from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import grpc

from pybernetes.cluster import plan
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc


@asynccontextmanager
async def frozen(spec: ClusterSpec) -> AsyncIterator[int]:
    """Keep the local PVs unchanged for a block; yield the number of paused containers.

    Raises ClusterError, also after the block if a node has not kept its PVs unchanged.
    """
    async with AsyncExitStack() as stack:  # always in one order, so two saves cannot deadlock
        yield sum([await stack.enter_async_context(_node(spec, n)) for n in spec.node_numbers])


@asynccontextmanager
async def _node(spec: ClusterSpec, number: int) -> AsyncIterator[int]:
    administrator = TlsFiles.of_admin(spec.pki)
    async with dial(plan.node_process(spec, number).health, administrator) as channel:
        call: Any = pb_grpc.NodeAgentStub(channel).Freeze()
        try:
            yield (await call.read()).containers
            await call.done_writing()
            await call.read()
        except grpc.RpcError as error:
            cause = error.details()
            if error.code() == grpc.StatusCode.UNIMPLEMENTED:
                cause = "it runs an earlier version; run `pybernetes up`"
            text = f"cannot keep the volumes of {spec.node_name(number)} unchanged: {cause}"
            raise ClusterError(text) from None
        finally:
            call.cancel()
