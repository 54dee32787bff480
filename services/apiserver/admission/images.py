"""The AlwaysPullImages admission plugin: no pod can use an image that only another pod pulled."""

from collections.abc import Iterator
from typing import Final

from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.rules import checks
from ..writing.admission_chain import Attributes

_ALWAYS: Final = "Always"


class AlwaysPullImages:
    """Sets every pull policy to Always, and later validates that no other plugin changed one."""

    name = "AlwaysPullImages"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == ("", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Set every pull policy to Always, unless an update adds no new image."""
        if _has_new_images(attributes):
            for _, holder, key in _policies(attributes.new):
                holder[key] = _ALWAYS

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for any other policy."""
        if not _has_new_images(attributes):
            return
        for path, holder, key in _policies(attributes.new):
            if holder.get(key) != _ALWAYS:
                cause = checks.not_supported(path, holder.get(key) or "", (_ALWAYS,))
                reason = f"{cause.field}: {cause.message}"
                raise attributes.forbidden(reason)

    def cache_key(self, attributes: Attributes) -> str:
        """Return a constant, since the result depends on nothing but the pod itself."""
        return ""


def _policies(pod: Json | None) -> Iterator[tuple[str, Json, str]]:
    """Yield each pull policy's field path, the object that holds it, and its key there."""
    for part in ("initContainers", "containers", "ephemeralContainers"):
        for path, container in trees.indexed(pod, f"spec.{part}"):
            yield f"{path}.imagePullPolicy", container, "imagePullPolicy"
    for path, volume in trees.indexed(pod, "spec.volumes"):
        if volume.get("image") is not None:
            yield f"{path}.image.pullPolicy", volume["image"], "pullPolicy"


def _has_new_images(attributes: Attributes) -> bool:
    return attributes.verb != "update" or not _images(attributes.new) <= _images(attributes.old)


def _images(pod: Json | None) -> set[str]:
    parts = ("initContainers", "containers", "ephemeralContainers")
    containers = (container for part in parts for container in trees.list_at(pod, f"spec.{part}"))
    return {container.get("image") or "" for container in containers}
