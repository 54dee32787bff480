"""Lists a namespace's objects on aggregated API servers, for the namespace's deletion."""

from collections.abc import Collection, Mapping
from typing import Any

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery import api_versions, errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

API_SERVICES = Resource(
    "apiregistration.k8s.io", "v1", "APIService", "apiservices", namespaced=False
)


@dataclass(frozen=True, slots=True)
class ExtensionObjects:
    """The objects that aggregated API servers hold."""

    objects: Mapping[Resource, list[Json]]
    one_by_one: Mapping[Resource, tuple[str, ...]]
    """The object names of the resources that lack the verb `deletecollection`."""
    undiscovered: tuple[str, ...]
    """Group versions, such as `example.com/v1`, whose server is unreachable."""


async def list_extension_objects(client: ObjectsClient, namespace: str) -> ExtensionObjects:
    """List a namespace's objects on the server of each APIService, in the preferred versions."""
    objects: dict[Resource, list[Json]] = {}
    one_by_one: dict[Resource, tuple[str, ...]] = {}
    undiscovered = []
    visited: set[tuple[str, str]] = set()
    # An APIService without a `service` is served by the main API server itself.
    remote = (entry for entry in await client.list_raw(API_SERVICES) if "service" in entry["spec"])
    for api_service in sorted(remote, key=_preference):
        spec = api_service["spec"]
        group_version = f"{spec['group']}/{spec['version']}"
        try:
            if not _is_available(api_service):
                raise errors.Unavailable(group_version)  # caught below
            resource_list = await client.ask(f"/apis/{group_version}")
            for entry in resource_list.get("resources") or ():
                verbs = entry.get("verbs") or ()
                if not entry.get("namespaced") or not _can_be_emptied(verbs):
                    continue
                plural = entry["name"]
                if (spec["group"], plural) in visited:
                    continue  # already listed in a more preferred version
                visited.add((spec["group"], plural))
                resource = Resource(
                    spec["group"], spec["version"], entry["kind"], plural, namespaced=True
                )
                object_list = await client.ask(
                    f"/apis/{group_version}/namespaces/{namespace}/{plural}"
                )
                items = object_list.get("items")
                if not items:
                    continue
                objects[resource] = items
                if "deletecollection" not in verbs:
                    one_by_one[resource] = tuple(item["metadata"].get("name", "") for item in items)
        except errors.ApiError:
            undiscovered.append(group_version)
    return ExtensionObjects(
        objects=objects, one_by_one=one_by_one, undiscovered=tuple(undiscovered)
    )


def _can_be_emptied(verbs: Collection[str]) -> bool:
    return "list" in verbs and ("delete" in verbs or "deletecollection" in verbs)


def _preference(api_service: Json) -> tuple[Any, ...]:
    """Return a sort key that puts the most preferred version of each group first."""
    spec = api_service["spec"]
    return spec["group"], -spec.get("versionPriority", 0), api_versions.rank(spec["version"])


def _is_available(api_service: Json) -> bool:
    conditions: Any = api_service.get("status", {}).get("conditions", ())
    return any(
        condition["type"] == "Available" and condition["status"] == "True"
        for condition in conditions
    )
