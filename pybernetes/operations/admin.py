"""Connects to a cluster as its administrator."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from pybernetes.client.connect import FIELD_MANAGER
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import plan
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.trust import TlsFiles


@asynccontextmanager
async def connect(
    spec: ClusterSpec, field_manager: str = FIELD_MANAGER
) -> AsyncIterator[ObjectsClient]:
    """Yield a client that reads the certificate files in place, also as they change.

    A client for the kubeconfig copies the key to a temporary file, which a kill would leave behind.
    """
    async with dial(plan.grpc_access(spec)["address"], TlsFiles.of_admin(spec.pki)) as channel:
        yield ObjectsClient(channel, field_manager=field_manager)
