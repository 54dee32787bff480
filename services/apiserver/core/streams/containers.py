"""Selects the container for a logs, exec or attach request. Pure.

Source: Kubernetes pkg/registry/core/pod/strategy.go (validateContainer, streamLocation).
"""

from pybernetes.machinery import well_known
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json

from .. import trees

LISTS = ("containers", "initContainers", "ephemeralContainers")


def choose(pod: Json, requested: str) -> str:
    """Return the requested or default container's name.

    Raises BadRequest if invalid or ambiguous.
    """
    pod_name = trees.name_of(pod)
    regular = names(pod, "containers")
    init = names(pod, "initContainers")
    ephemeral = names(pod, "ephemeralContainers")
    if not requested:
        requested = trees.annotations_of(pod).get(well_known.DEFAULT_CONTAINER, "")
        if requested not in regular:
            requested = ""
    if not requested:
        if len(regular) == 1:
            return regular[0]
        text = f"a container name must be specified for pod {pod_name}, choose one of: "
        text += f"[{' '.join(regular)}]"
        if init:
            text += f" or one of the init containers: [{' '.join(init)}]"
        if ephemeral:
            text += f" or one of the ephemeral containers: [{' '.join(ephemeral)}]"
        raise BadRequest(text)
    if requested not in (*regular, *init, *ephemeral):
        raise BadRequest(f"container {requested} is not valid for pod {pod_name}")
    return requested


def names(pod: Json, list_name: str) -> list[str]:
    """Return the names of a pod's containers of one kind."""
    return [container["name"] for container in trees.list_at(pod, f"spec.{list_name}")]


def spec_of(pod: Json, name: str) -> Json:
    """Return the spec of an existing container."""
    for list_name in LISTS:
        for container in trees.list_at(pod, f"spec.{list_name}"):
            if container["name"] == name:
                container_spec: Json = container
                return container_spec
    raise LookupError(name)
