"""The keys under which objects are stored: `/registry/[GROUP/]PLURAL/[NAMESPACE/]NAME`.

A resource with several versions is stored in one of them only; see `core/writing/convert.py`.
"""

from pybernetes.machinery.resource import Resource
from pybernetes.schema.scheme import ResourceType, Scheme

from ..core.writing import convert

ROOT = "/registry/"
CLAIMS = ROOT + "ranges/"
"""Allocation records: `…/clusterips/10.96.0.7` and `…/nodeports/30123`."""


def prefix(resource: Resource) -> str:
    """Return a resource's key prefix."""
    group = f"{resource.group}/" if resource.group else ""
    return f"{ROOT}{group}{resource.plural}/"


def collection(resource: Resource, namespace: str) -> str:
    """Return a resource's key prefix in one namespace, or in all of them for ""."""
    return f"{prefix(resource)}{namespace}/" if namespace else prefix(resource)


def key(resource: Resource, namespace: str, name: str) -> str:
    """Return the key of one object."""
    return collection(resource, namespace if resource.namespaced else "") + name


def is_stored(served: ResourceType) -> bool:
    """Return whether a resource is persisted in this version, rather than computed."""
    # Computed resources, such as TokenReviews, cannot be watched.
    return "watch" in served.verbs and convert.storage_of(served.resource) == served.resource


class Layout:
    """Maps store keys to their resources."""

    def __init__(self, scheme: Scheme) -> None:
        stored = [served for served in scheme.resources() if is_stored(served)]
        self.stored = {
            (served.resource.group, served.resource.plural): served.resource for served in stored
        }
        """Every stored resource by group and plural, in the version that it is stored in."""
        self._groups = {group for group, _ in self.stored} - {""}

    def owner(self, key: str) -> tuple[str, str] | None:
        """Return (group, plural) of the resource that a key belongs to; None for other records.

        Only group names contain dots, so an unknown prefix with a dot is a custom resource.
        """
        parts = key[len(ROOT) :].split("/", 2)
        if len(parts) < 2 or not (key.isascii() or _is_utf8(key)):
            return None
        # The key starts with GROUP/PLURAL, or with just PLURAL for the core group.
        first = parts[0]
        second = parts[1]
        built_in = (first, second) if first in self._groups else ("", first)
        if built_in in self.stored:
            return built_in
        is_custom = "." in first and len(parts) > 2
        return (first, second) if is_custom else None

    def namespace_of(self, key: str, owner: tuple[str, str]) -> str:
        """Return the namespace in an object's key; "" if it is cluster-scoped."""
        stored = self.stored.get(owner)
        if stored is None:  # a custom resource, whose scope only the key tells
            _group, _plural, namespace_and_name = key[len(ROOT) :].split("/", 2)
            return namespace_and_name.rpartition("/")[0]
        return key.rsplit("/", 2)[-2] if stored.namespaced else ""

    def resources(self) -> list[tuple[str, str]]:
        """Return (group, plural) of every stored resource."""
        return sorted(self.stored)


def _is_utf8(key: str) -> bool:
    """Return whether a key was valid UTF-8; other bytes were decoded to surrogates."""
    return not any("\udc80" <= character <= "\udcff" for character in key)
