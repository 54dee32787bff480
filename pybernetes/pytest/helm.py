"""Finds the objects that a test's helm commands create outside the test's namespace.

They must be deleted after the test, or the next test could not install the same chart.
"""

import argparse
from collections.abc import Sequence
from contextlib import suppress

from pybernetes.client.objects import ObjectsClient
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource

CREATING = frozenset({"install", "upgrade", "rollback", "test"})
"""The helm commands that may create objects."""


def namespace_in(arguments: Sequence[str]) -> str:
    """Return the value of helm's `--namespace`, or ""."""
    parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
    parser.add_argument("-n", "--namespace", nargs="?")
    return parser.parse_known_args(arguments)[0].namespace or ""


async def inventory(client: ObjectsClient) -> dict[str, tuple[Resource, Json]]:
    """Return the resource and the metadata of every object, by UID."""
    objects = {}
    for entry in await client.preferred_resources():
        resource = entry.resource
        if {"list", "delete"} <= set(entry.verbs) and resource.plural != "events":
            with suppress(ApiError):  # a conversion webhook or an aggregated API may be down
                for obj in await client.list_raw(resource):
                    objects[obj["metadata"]["uid"]] = (resource, obj["metadata"])
    return objects


def is_of_release(metadata: Json, namespace: str) -> bool:
    """Return whether helm wrote an object for a release in this namespace.

    CRDs, hooks and the release's own Secret have no annotation that names the release. Such an
    object counts if it is in this namespace, or is cluster-scoped.
    """
    managers = [entry["manager"].lower() for entry in metadata.get("managedFields", ())]
    own_namespace = metadata.get("namespace", namespace)
    release_namespace = metadata.get("annotations", {}).get("meta.helm.sh/release-namespace")
    return "helm" in managers and (release_namespace or own_namespace) == namespace
