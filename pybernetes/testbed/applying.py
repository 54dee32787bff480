"""Applies one object, as `kubectl apply --server-side --force-conflicts` does."""

import asyncio
from contextlib import aclosing

from pybernetes.client.connection import Connection
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json, Resource

ESTABLISHED_S = 30.0


async def apply(connection: Connection, tree: Json, namespace: str) -> Json:
    """Apply an object, and return it as stored. For a CRD, also wait until it is established.

    `namespace` is the default for an object without one. An object without a name is created
    instead. Raises UnknownResource, ApiError and ValueError.
    """
    client = connection.client.with_options(field_validation="Strict")
    resource = await connection.resources.resolve(tree["kind"], tree["apiVersion"])
    namespace = (tree["metadata"].get("namespace") or namespace) if resource.namespaced else ""
    if not (name := tree["metadata"].get("name")):
        return await client.create_raw(resource, tree, namespace)
    stored = await client.patch_raw(
        resource, name, tree, namespace, patch_type=PatchType.APPLY, force=True
    )
    if stored["metadata"].get("deletionTimestamp"):
        raise ValueError(f"{tree['kind']} {name} is still being deleted")
    if resource.kind == "CustomResourceDefinition":
        try:
            await _wait_until_established(client, resource, stored)
        except TimeoutError:
            raise ValueError(
                f"CRD {name} is not established; does another CRD use its names?"
            ) from None
    return stored


async def _wait_until_established(client: ObjectsClient, crds: Resource, crd: Json) -> None:
    selector = f"metadata.name={crd['metadata']['name']}"
    since = crd["metadata"]["resourceVersion"]
    events = client.watch_raw(
        crds, resource_version=since, field_selector=selector, bookmarks=False
    )
    async with asyncio.timeout(ESTABLISHED_S), aclosing(events):
        while not conditions.is_true(crd.get("status", {}).get("conditions"), "Established"):
            crd = (await anext(events)).object
