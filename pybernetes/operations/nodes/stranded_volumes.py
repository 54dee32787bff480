"""Names the PVs that no pod can use once some nodes are removed."""

from collections.abc import Collection, Iterable, Iterator, Sequence

from pybernetes.api.core_v1 import Node, PersistentVolume
from pybernetes.client.objects import ObjectsClient
from pybernetes.rules import node_selectors


async def read(client: ObjectsClient, node_names: Collection[str]) -> list[PersistentVolume]:
    """Return the PVs that only these nodes can use, while they still exist. Raises ApiError."""
    nodes = await client.list(Node)
    volumes = await client.list(PersistentVolume)
    return select(volumes.items, nodes.items, node_names)


def select(
    volumes: Iterable[PersistentVolume], nodes: Sequence[Node], node_names: Collection[str]
) -> list[PersistentVolume]:
    """Return the PVs whose node affinity allows one of the named nodes, and no other."""
    removed = [node for node in nodes if node.metadata.name in node_names]
    remaining = [node for node in nodes if node.metadata.name not in node_names]
    return [
        volume
        for volume in volumes
        if any(_is_pinned_to(volume, node) for node in removed)
        and not any(_is_pinned_to(volume, node) for node in remaining)
    ]


def describe(volumes: Sequence[PersistentVolume]) -> Iterator[str]:
    """Yield the lines that list stranded PVs; none if there are none."""
    if volumes:
        yield "No other node has these volumes, so pods that use them stay Pending:"
    for volume in volumes:
        yield f"  {volume.metadata.name} ({_claim_or_phase(volume)})"


def _claim_or_phase(volume: PersistentVolume) -> str:
    claim = volume.spec.claim_ref
    if claim is None or volume.status.phase != "Bound":
        return volume.status.phase
    return f"PVC {claim.namespace}/{claim.name}"


def _is_pinned_to(volume: PersistentVolume, node: Node) -> bool:
    affinity = volume.spec.node_affinity
    terms = affinity.required.node_selector_terms if affinity and affinity.required else ()
    meta = node.metadata
    return any(node_selectors.matches(term, meta.name, meta.labels) for term in terms)
