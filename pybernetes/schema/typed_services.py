"""The typed gRPC services of the built-in resources: their names and methods.

tools/genkube.py writes the .proto files from this table, and the API server dispatches by it.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .scheme import ResourceType, Scheme
from .types import Type

CUSTOM_RESOURCES: Final = "kube.rpc.v1.CustomResources"

VERBS: Final = {
    "get": "Get",
    "list": "List",
    "watch": "Watch",
    "create": "Create",
    "update": "Update",
    "patch": "Patch",
    "delete": "Delete",
    "deletecollection": "DeleteCollection",
}
"""The method for each verb of the Kubernetes API."""

STREAMS: Final = {"log": "Logs", "exec": "Exec", "attach": "Attach", "portforward": "PortForward"}
"""The method for each streaming subresource of pods."""

_SUBRESOURCE_NAMES: Final = {"ephemeralcontainers": "EphemeralContainers"}
_HTTP_ONLY: Final = ("proxy",)


@dataclass(frozen=True, slots=True)
class TypedMethod:
    """One method of a typed service."""

    name: str
    """The method name, such as `UpdateStatus`."""
    action: str
    """The name without the subresource: one of VERBS' or STREAMS' values, or `Apply`."""
    subresource: str
    type: Type
    """The type of the object that the method reads or writes."""


def service_name(served: ResourceType) -> str:
    """Return the full name of a resource's service: `kube.apps.v1.Deployments`."""
    kind = served.resource.kind
    plural = served.resource.plural
    # The plural gets the kind's capitals as far as they agree: NetworkPolic + ies.
    shared_length = max(
        end for end in range(len(kind) + 1) if plural.startswith(kind[:end].lower())
    )
    name = kind[:shared_length] + plural[shared_length:]
    if name == kind:  # Endpoints: the message already has this name
        name += "Service"
    return f"kube.{served.type.package}.{name}"


def methods_of(served: ResourceType, scheme: Scheme) -> Iterator[TypedMethod]:
    """Yield the methods of a resource's service."""
    yield from _methods(served.verbs, "", served.type)
    for name, subresource in sorted(served.subresources.items()):
        if name in STREAMS:
            yield TypedMethod(STREAMS[name], STREAMS[name], name, served.type)
        elif name not in _HTTP_ONLY:
            kind = scheme.kind(subresource.group, subresource.version, subresource.kind)
            assert kind is not None
            yield from _methods(subresource.verbs, name, kind)


def _methods(verbs: tuple[str, ...], subresource: str, type_: Type) -> Iterator[TypedMethod]:
    suffix = _SUBRESOURCE_NAMES.get(subresource, subresource.capitalize())
    for verb, action in VERBS.items():
        if verb not in verbs:
            continue
        yield TypedMethod(action + suffix, action, subresource, type_)
        # A Scale cannot tell zero replicas from unset, which server-side apply needs.
        if verb == "patch" and subresource != "scale":
            yield TypedMethod("Apply" + suffix, "Apply", subresource, type_)
