"""Iteration over the containers of a pod spec, which are spread over three lists."""

from collections.abc import Iterator
from typing import Any

from pybernetes.machinery.resource import Json

from .. import trees

CONTAINER_LISTS = ("initContainers", "containers", "ephemeralContainers")
"""A pod's container lists, in validation order."""


def containers(spec: Any, *list_names: str) -> list[Json]:
    """Return the containers of a pod spec, of all lists or of those named."""
    return [
        container
        for list_name in list_names or CONTAINER_LISTS
        for container in trees.list_at(spec, list_name)
    ]


def containers_with_paths(spec: Json, field: str) -> Iterator[tuple[str, Json]]:
    """Yield (field path, container) for every container of a pod spec.

    `field` is the path of the spec itself. With "spec", a field path is `spec.containers[0]`.
    """
    for list_name in CONTAINER_LISTS:
        yield from trees.indexed(spec, list_name, base=f"{field}.")
