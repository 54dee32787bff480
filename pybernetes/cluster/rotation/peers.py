"""The other machines of a cluster, as a rotation sees them. A single machine has none."""

import asyncio

from pybernetes.client.objects import ObjectsClient

from ..spec import ClusterSpec
from . import keys
from .phases import State


class Peers:
    """Its methods raise ApiError, ClusterError and OSError."""

    def __init__(self, spec: ClusterSpec, client: ObjectsClient) -> None:
        self._spec = spec
        self._client = client

    async def publish(self, state: State) -> None:
        """Offer the next phase to the other control-plane machines."""

    async def synchronize(self) -> State:
        """Return the latest phase, which this machine has installed by then."""
        return await asyncio.to_thread(keys.install, self._spec)

    async def behind(self, state: State) -> list[str]:
        """Return the names of the machines that have not installed a phase."""
        return []

    async def node_names(self) -> set[str]:
        """Return the Nodes whose certificates the cluster's machines hold."""
        return {self._spec.node_name(number + 1) for number in range(self._spec.nodes)}
