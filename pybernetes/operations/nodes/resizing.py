"""Adds nodes to a running cluster, or removes them."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from pybernetes.cluster import cleanup, control, fault_requests, hints, ports
from pybernetes.cluster.pki import certificates
from pybernetes.cluster.plan import listeners
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import ApiError, NotFound

if TYPE_CHECKING:
    from pybernetes.api.core_v1 import PersistentVolume
    from pybernetes.client.objects import ObjectsClient


def resize(spec: ClusterSpec, running: int, supervisor: int) -> ClusterSpec:
    """Make the supervisor start or stop node agents; return the new spec.

    `spec.nodes` is the wanted number of nodes, and `running` the current number. `supervisor` is a
    pid. Raises ClusterError.
    """
    # Choose ports and issue certificates for the new nodes. Running listeners keep their ports.
    listening = listeners(replace(spec, nodes=running))
    spec = replace(spec, ports=ports.choose(spec, listening))
    certificates.Issuing(spec, is_running=True).wait()
    control.change_spec(spec, supervisor)
    return spec


def remove_nodes(spec: ClusterSpec, numbers: Sequence[int]) -> None:
    """Clean up the stopped nodes, on the host and in the API, and print what was removed.

    Their pods are then rescheduled; their volumes are kept in case the nodes return. If this is
    interrupted, `down` finishes the cleanup of the host. Raises ClusterError.
    """
    if not numbers:
        return
    import asyncio  # most runs of `up` do not need it

    from . import stranded_volumes

    names = [spec.node_name(number) for number in numbers]
    cleanup.clean_nodes(spec, numbers)
    fault_requests.forget_nodes(spec, names)
    try:
        stranded = asyncio.run(_delete_from_api(spec, names))
    except (ApiError, OSError) as error:
        raise ClusterError(
            f"cannot delete the Node objects of the removed nodes: {error}"
        ) from error
    lines = [f"Removed {', '.join(names)}.", *stranded_volumes.describe(stranded)]
    if stranded:
        cure = f"To use them again, run: pybernetes up --nodes {max(numbers)}"
        lines.append(f"The removed nodes keep their files in {spec.data_dir / 'nodes'}.")
        lines.append(hints.for_cluster(cure, spec.data_dir))
    print("\n".join(lines), flush=True)


async def _delete_from_api(spec: ClusterSpec, names: Sequence[str]) -> "list[PersistentVolume]":
    """Delete Nodes and their pods; return the PVs that this strands."""
    from .. import admin
    from . import stranded_volumes

    async with admin.connect(spec) as client:
        stranded = await stranded_volumes.read(client, names)
        await delete_nodes(client, names)
    return stranded


async def delete_nodes(client: "ObjectsClient", names: Sequence[str]) -> None:
    """Delete Nodes, and their pods without waiting for an agent. Raises ApiError."""
    from pybernetes.api.core_v1 import Node, Pod

    for name in names:
        with suppress(NotFound):
            await client.delete(Node, name)  # first, so that no new pod is scheduled there
        pods = await client.list(Pod, field_selector=f"spec.nodeName={name}")
        for meta in (pod.metadata for pod in pods.items):
            with suppress(NotFound):
                await client.delete(Pod, meta.name, meta.namespace, grace_period_s=0)
