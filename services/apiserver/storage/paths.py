"""The etcd key prefix of each resource.

A resource with several versions is stored in one of them only; see `core/convert.py`.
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
        owner = (parts[0], parts[1]) if parts[0] in self._groups else ("", parts[0])
        if owner in self.stored:
            return owner
        return (parts[0], parts[1]) if "." in parts[0] and len(parts) > 2 else None

    def namespace_of(self, key: str, owner: tuple[str, str]) -> str:
        """Return the namespace in an object's key; "" if it is cluster-scoped."""
        stored = self.stored.get(owner)
        if stored is None:
            return key[len(ROOT) :].split("/", 2)[2].rpartition("/")[0]
        return key.rsplit("/", 2)[-2] if stored.namespaced else ""

    def resources(self) -> list[tuple[str, str]]:
        """Return (group, plural) of every stored resource."""
        return sorted(self.stored)


def _is_utf8(key: str) -> bool:
    return not any("\udc80" <= character <= "\udcff" for character in key)
