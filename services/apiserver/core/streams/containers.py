"""Selects the container for a logs, exec or attach request. Pure.

Source: Kubernetes pkg/registry/core/pod/strategy.go (validateContainer, streamLocation).
"""

from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json

from .. import trees

DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"
LISTS = ("containers", "initContainers", "ephemeralContainers")


def choose(pod: Json, wanted: str) -> str:
    """Return the requested or default container's name.

    Raises BadRequest if invalid or ambiguous.
    """
    name = trees.name_of(pod)
    ordinary, initial, ephemeral = (names(pod, each) for each in LISTS)
    if not wanted:
        wanted = trees.annotations_of(pod).get(DEFAULT_CONTAINER, "")
        if wanted not in ordinary:
            wanted = ""
    if not wanted:
        if len(ordinary) == 1:
            return ordinary[0]
        text = f"a container name must be specified for pod {name}, choose one of: "
        text += f"[{' '.join(ordinary)}]"
        if initial:
            text += f" or one of the init containers: [{' '.join(initial)}]"
        if ephemeral:
            text += f" or one of the ephemeral containers: [{' '.join(ephemeral)}]"
        raise BadRequest(text)
    if wanted not in (*ordinary, *initial, *ephemeral):
        raise BadRequest(f"container {wanted} is not valid for pod {name}")
    return wanted


def names(pod: Json, listed: str) -> list[str]:
    """Return the names of a pod's containers of one kind."""
    return [container["name"] for container in trees.items(pod, f"spec.{listed}")]


def spec_of(pod: Json, name: str) -> Json:
    """Return the spec of an existing container."""
    for listed in LISTS:
        for container in trees.items(pod, f"spec.{listed}"):
            if container["name"] == name:
                found: Json = container
                return found
    raise LookupError(name)
