"""PodResizeValidator: rejects an in-place resize that exceeds the pod's node.

Source: Kubernetes plugin/pkg/admission/podresize.
"""

from collections.abc import Iterator

from pybernetes.machinery import quantity, well_known
from pybernetes.machinery.errors import Forbidden
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import quota

from ..core import trees
from ..storage import paths
from ..writing.admission_chain import Attributes
from .placement import NODES
from .summary import Objects


class ResizePlugin:
    """Base class of the plugins that check a pod's resize against its node."""

    def __init__(self, objects: Objects) -> None:
        """`objects` gives access to the API server's cached objects, such as the nodes."""
        self._objects = objects

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (verb, resource.group, resource.plural, subresource)
        return target == ("update", "", "pods", "resize")

    def cache_key(self, _: Attributes) -> None:
        """Return None, so that the plugin's verdict is never cached: the node may change."""


class PodResizeValidator(ResizePlugin):
    name = "PodResizeValidator"

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if requests exceed the node's allocatable or the node cannot resize."""
        pod = attributes.new
        node_name = trees.text_at(attributes.new, "spec.nodeName")
        if pod is None or not node_name:
            return
        if trees.at(pod, "metadata.generation") == trees.at(attributes.old, "metadata.generation"):
            return  # the spec is unchanged
        node = self._objects.of(NODES).get(paths.key(NODES, "", node_name))
        if node is None:
            raise _forbidden(attributes, f'node "{node_name}" not found', "")
        system = node.labels.get(well_known.OS, "linux")
        if system != "linux":
            detail = (
                f'pod resize is only supported on linux nodes, node "{node_name}" is "{system}"'
            )
            raise _forbidden(attributes, detail, "UnsupportedPlatform")
        allocatable = trees.dict_at(node.tree(), "status.allocatable")
        if shortages := "; ".join(_shortages(pod, allocatable)):
            detail = f"node didn't have enough allocatable resources: {shortages}"
            raise _forbidden(attributes, detail, "NodeCapacity")


def _shortages(pod: Json, allocatable: Json) -> Iterator[str]:
    """Yield a description of each request in the pod's spec that exceeds the allocatable."""
    # Drop the status, or `pod_total` would count the larger of the old and the new size.
    requests = quota.pod_total({**pod, "status": {}}, "requests")
    for name, parse_amount in (("cpu", quantity.milli), ("memory", quantity.value)):
        requested = parse_amount(requests.get(name, "0"))
        available = parse_amount(allocatable.get(name, "0"))
        if requested > available:
            yield f"{name}, requested: {requested}, allocatable: {available}"


def _forbidden(attributes: Attributes, detail: str, reason: str) -> Forbidden:
    error = attributes.forbidden(detail)
    if reason:
        error.details["causes"] = [{"reason": reason}]
    return error
