"""Console actions that modify objects like the kubectl commands of the same names."""

from pybernetes.client.rest import path_of
from pybernetes.machinery import labels, timestamps
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json

from .cluster import Cluster
from .core import revisions as rollouts
from .core.params import Cordon, Ref, Rollback, Scale


async def scale(cluster: Cluster, params: Scale) -> Json:
    """Set the replicas through the scale subresource."""
    kind, path = await cluster.locate(params, "scale")
    if "scale" not in kind.subresources:
        raise BadRequest(f"{kind.name} cannot be scaled")
    await cluster.patch(path, {"spec": {"replicas": params.replicas}})
    return {}


async def restart(cluster: Cluster, ref: Ref) -> Json:
    """Replace a workload's pods with a rollout."""
    path, workload = await _read_workload(cluster, ref)
    await cluster.patch(path, rollouts.restart(workload, timestamps.format(cluster.clock.now())))
    return {}


async def revisions(cluster: Cluster, ref: Ref) -> Json:
    """Return a workload's rollout history."""
    _, workload = await _read_workload(cluster, ref)
    return {"revisions": rollouts.to_json(workload, await _read_history(cluster, ref, workload))}


async def rollback(cluster: Cluster, params: Rollback) -> Json:
    """Return a workload's pod template to an earlier revision."""
    path, workload = await _read_workload(cluster, params)
    history = await _read_history(cluster, params, workload)
    content_type, patch = rollouts.rollback(workload, history, params.revision)
    await cluster.patch(path, patch, content_type=content_type)
    return {}


async def _read_workload(cluster: Cluster, ref: Ref) -> tuple[str, Json]:
    """Return the API path and the object of a workload. Raises BadRequest if it has no rollouts."""
    kind, path = await cluster.locate(ref)
    if kind.name not in rollouts.HISTORY:
        raise BadRequest(f"{kind.name} have no rollouts")
    return path, await cluster.rest.get(path)


async def _read_history(cluster: Cluster, ref: Ref, workload: Json) -> dict[int, Json]:
    query = {"labelSelector": str(labels.from_label_selector(workload["spec"]["selector"]))}
    response = await cluster.rest.get(path_of(rollouts.HISTORY[ref.resource], ref.namespace), query)
    return rollouts.history_of(workload, response["items"])


async def cordon(cluster: Cluster, params: Cordon) -> Json:
    """Mark a node as unschedulable, or as schedulable."""
    path = await node_path(cluster, params)
    await cluster.patch(path, {"spec": {"unschedulable": params.unschedulable or None}})
    return {}


async def node_path(cluster: Cluster, ref: Ref) -> str:
    """Return a node's path. Raises BadRequest for any other kind."""
    kind, path = await cluster.locate(ref)
    if kind.name != "nodes":
        raise BadRequest(f"{kind.name} cannot be cordoned or drained")
    return path


async def delete(cluster: Cluster, ref: Ref) -> Json:
    """Delete an object, and its dependents in the background."""
    _, path = await cluster.locate(ref)
    await cluster.rest.request("DELETE", path, body={"propagationPolicy": "Background"})
    return {}
