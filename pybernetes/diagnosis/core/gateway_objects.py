"""Safe access to the Gateways and routes of the Gateway API, for diagnosis and the console.

The user installs their CRDs, so any field can be missing or have an unexpected type.
"""

import types
from collections.abc import Iterator
from functools import cache
from typing import Any, ClassVar, Final

import msgspec

from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery.resource import Json, Resource

GROUP: Final = "gateway.networking.k8s.io"
GATEWAYS: Final = f"gateways.{GROUP}"
_KINDS: Final = ("Gateway", "HTTPRoute", "GRPCRoute", "TLSRoute", "TCPRoute", "UDPRoute")


class GatewayObject(msgspec.Struct, frozen=True):
    """A Gateway or a route."""

    resource: ClassVar[Resource]
    metadata: ObjectMeta = ObjectMeta()
    spec: Any = None
    status: Any = None


def is_examined(resource: Resource) -> bool:
    """Return whether a resource is that of Gateways or of a kind of route."""
    return resource.group == GROUP and resource.kind in _KINDS


@cache
def kind_of(resource: Resource) -> type[Any]:
    """Return a subclass of `GatewayObject` whose `resource` is this one.

    The class is created at run time, because the served version depends on the installed CRDs.
    """
    return types.new_class(
        resource.kind,
        bases=(GatewayObject,),
        kwds={"frozen": True},
        exec_body=lambda body: body.update(resource=resource),
    )


def backend_services_of(route: GatewayObject) -> Iterator[tuple[str, str]]:
    """Yield the namespace and name of each Service that gets a share of a route's requests."""
    for rule in objects_in(route.spec, "rules"):
        for backend_ref in objects_in(rule, "backendRefs"):
            if backend_ref.get("weight") != 0:
                yield from _resolve_reference(backend_ref, group="", kind="Service", route=route)


def gateways_of(route: GatewayObject) -> Iterator[tuple[str, str]]:
    """Yield the namespace and name of each parent Gateway."""
    for parent_ref in objects_in(route.spec, "parentRefs"):
        yield from _resolve_reference(parent_ref, group=GROUP, kind="Gateway", route=route)


def _resolve_reference(
    ref: Json, group: str, kind: str, route: GatewayObject
) -> Iterator[tuple[str, str]]:
    """Yield the namespace and name in a route's reference, if it has this group and kind."""
    if (ref.get("group", group), ref.get("kind", kind)) == (group, kind) and ref.get("name"):
        yield str(ref.get("namespace") or route.metadata.namespace), str(ref["name"])


def list_in(tree: Any, field: str) -> list[Any]:
    """Return a list field; empty if the tree has another shape."""
    value = tree.get(field) if isinstance(tree, dict) else None
    return value if isinstance(value, list) else []


def objects_in(tree: Any, field: str) -> list[Json]:
    """Return the objects in a list field."""
    return [item for item in list_in(tree, field) if isinstance(item, dict)]
