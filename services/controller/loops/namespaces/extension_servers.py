"""The objects that extension API servers hold in a namespace."""

from collections.abc import Mapping
from typing import Any

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import api_versions, errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

API_SERVICES = Resource(
    "apiregistration.k8s.io", "v1", "APIService", "apiservices", namespaced=False
)
_REQUIRED_VERBS = frozenset({"list", "deletecollection"})


@dataclass(frozen=True, slots=True)
class ExtensionObjects:
    """The objects that aggregated API servers hold."""

    objects: Mapping[Resource, list[Json]]
    undiscovered: tuple[str, ...]
    """Group versions, such as `example.com/v1`, whose server is unreachable."""


async def list_extension_objects(client: ObjectsClient, namespace: str) -> ExtensionObjects:
    """List a namespace's objects on the server of each APIService, in the preferred versions."""
    objects: dict[Resource, list[Json]] = {}
    undiscovered = []
    visited: set[tuple[str, str]] = set()
    remote = (each for each in await client.list_raw(API_SERVICES) if "service" in each["spec"])
    for api_service in sorted(remote, key=_preference):
        spec = api_service["spec"]
        group_version = f"{spec['group']}/{spec['version']}"
        try:
            if not _is_available(api_service):
                raise errors.Unavailable(group_version)
            resource_list = await client.ask(f"/apis/{group_version}")
            for each in resource_list.get("resources") or ():
                if not each.get("namespaced") or not _REQUIRED_VERBS.issubset(
                    each.get("verbs") or ()
                ):
                    continue
                if (spec["group"], each["name"]) in visited:
                    continue
                visited.add((spec["group"], each["name"]))
                resource = Resource(
                    spec["group"], spec["version"], each["kind"], each["name"], namespaced=True
                )
                object_list = await client.ask(
                    f"/apis/{group_version}/namespaces/{namespace}/{each['name']}"
                )
                if object_list.get("items"):
                    objects[resource] = object_list["items"]
        except errors.ApiError:
            undiscovered.append(group_version)
    return ExtensionObjects(objects, tuple(undiscovered))


def _preference(api_service: Json) -> tuple[Any, ...]:
    spec = api_service["spec"]
    return spec["group"], -spec.get("versionPriority", 0), api_versions.rank(spec["version"])


def _is_available(api_service: Json) -> bool:
    conditions: Any = api_service.get("status", {}).get("conditions", ())
    return any(each["type"] == "Available" and each["status"] == "True" for each in conditions)
