"""The objects that extension API servers hold in a namespace."""

from collections.abc import Mapping
from typing import Any

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import errors
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json, Resource

_API_SERVICES = Resource(
    "apiregistration.k8s.io", "v1", "APIService", "apiservices", namespaced=False
)
_NEEDED = frozenset({"list", "deletecollection"})


@dataclass(frozen=True, slots=True)
class ExtensionObjects:
    """The objects that aggregated API servers hold."""

    objects: Mapping[Resource, list[Json]]
    undiscovered: tuple[str, ...]
    """Group versions, such as `example.com/v1`, whose server is unreachable."""


async def kept_in(client: ObjectsClient, namespace: str) -> ExtensionObjects:
    """List a namespace's objects on the server of each APIService."""
    objects: dict[Resource, list[Json]] = {}
    silent = []
    for registered in await client.list_raw(_API_SERVICES):
        spec = registered["spec"]
        if "service" not in spec:
            continue
        place = f"{spec['group']}/{spec['version']}"
        try:
            if not _is_available(registered):
                raise errors.Unavailable(place)
            listed = await client.ask(f"/apis/{place}")
            for each in listed.get("resources") or ():
                if not each.get("namespaced") or not _NEEDED.issubset(each.get("verbs") or ()):
                    continue
                resource = Resource(
                    spec["group"], spec["version"], each["kind"], each["name"], namespaced=True
                )
                found = await client.ask(f"/apis/{place}/namespaces/{namespace}/{each['name']}")
                if found.get("items"):
                    objects[resource] = found["items"]
        except errors.ApiError:
            silent.append(place)
    return ExtensionObjects(objects, tuple(silent))


def _is_available(registered: Json) -> bool:
    conditions: Any = registered.get("status", {}).get("conditions", ())
    return any(each["type"] == "Available" and each["status"] == "True" for each in conditions)
