"""Synchronizes a key rotation with the cluster's other machines. A single machine has none.

The latest phase is published in a sealed Secret. The other machines install it
(`machines.rotation_follower`), and report its serial in the roster.
"""

import asyncio
from base64 import b64decode, b64encode
from typing import Final

from pybernetes.api.core_v1 import Secret
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.pki import rotation_keys, sealing
from pybernetes.cluster.pki.phases import State
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import AlreadyExists, Conflict, NotFound

from ..machines import core, roster
from ..machines.rotation_follower import NAME, SEALED, SERIAL
from ..nodes.joining import NAMESPACE

TYPE: Final = "pybernetes.io/rotation"


class Peers:
    """The other machines in a rotation. Methods raise ApiError, ClusterError and OSError."""

    def __init__(self, spec: ClusterSpec, client: ObjectsClient) -> None:
        self._spec = spec
        self._client = client

    async def synchronize(self, proposed: State | None = None) -> State:
        """Publish and install the latest phase, and return it.

        That is `proposed` or this machine's own, unless another machine has published one first.
        """
        # This also finishes an interrupted installation.
        state = await asyncio.to_thread(rotation_keys.install, self._spec)
        if proposed is not None and proposed.serial > state.serial:
            state = proposed
        if self._spec.machine:
            state = await self._publish(state)
        return await asyncio.to_thread(rotation_keys.install, self._spec, state)

    async def behind(self, state: State) -> list[str]:
        """Return the names of the machines that have not yet installed this phase."""
        return [
            machine.name
            for machine in await self._machines()
            if machine.report.rotation != state.serial
        ]

    async def node_names(self) -> set[str]:
        """Return the Nodes whose certificates the cluster's machines hold."""
        local_nodes = (self._spec.node_name(number + 1) for number in range(self._spec.nodes))
        return {
            *local_nodes,
            *(name for machine in await self._machines() for name in machine.node_names),
        }

    async def _machines(self) -> list[core.Machine]:
        """Return the machines in the roster that have not been removed."""
        machines = await roster.read(self._client) if self._spec.machine else {}
        return list(core.present(machines).values())

    async def _publish(self, state: State) -> State:
        """Publish a phase and return it. Raises Conflict on a concurrent change.

        If the Secret holds a phase that is at least as new and that our CA keys can decrypt, that
        phase is returned instead.
        """
        metadata = {"name": NAME, "namespace": NAMESPACE}
        try:
            secret = await self._client.get(Secret, NAME, NAMESPACE)
        except NotFound:
            pass
        else:
            metadata["resourceVersion"] = secret.metadata.resource_version
            sealed = b64decode(secret.data.get(SEALED, ""))
            published = sealing.unseal(sealed, (self._spec.pki / "ca.key").read_text())
            if published is not None and published.serial >= state.serial:
                return published
        if not state.serial:  # there has never been a rotation
            return state
        content = {SERIAL: str(state.serial).encode(), SEALED: sealing.seal(state)}
        data = {key: b64encode(value).decode() for key, value in content.items()}
        if "resourceVersion" in metadata:
            await self._client.patch(Secret, NAME, {"metadata": metadata, "data": data}, NAMESPACE)
            return state
        try:
            tree = {"metadata": metadata, "type": TYPE, "data": data}
            await self._client.create(Secret, tree, NAMESPACE)
        except AlreadyExists as error:
            raise Conflict(error.message) from error
        return state
