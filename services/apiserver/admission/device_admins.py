"""Allows DRA admin access to devices only in namespaces whose administrators enable it.

Source: Kubernetes pkg/registry/resource/utils.go.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..core import trees
from ..core.rules import checks
from ..writing.admission_chain import Attributes
from .namespace_lifecycle import namespace_of
from .summary import Objects

LABEL: Final = "resource.kubernetes.io/admin-access"
SPECS: Final = {"resourceclaims": "spec", "resourceclaimtemplates": "spec.spec"}
"""The path of the claim's spec in each resource."""


class DeviceAdmins:
    """An admission plugin that checks device requests and allocations with `adminAccess`.

    Both are immutable. So requests are checked only on creation, and an allocation only in the
    status update that first sets it.
    """

    name = "DeviceAdminAccess"

    def __init__(self, caches: Objects) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        is_claim = resource.group == "resource.k8s.io" and resource.plural in SPECS
        return is_claim and (verb, subresource) in (("create", ""), ("update", "status"))

    async def validate(self, attributes: Attributes) -> None:
        """Raise Invalid if the namespace does not allow admin access."""
        path = next(_admin_access_paths(attributes), None)
        if path is None:
            return
        await self._caches.catch_up()  # the label may have been set or removed just now
        namespace = await namespace_of(self._caches, attributes.namespace)
        if trees.labels_of(namespace or {}).get(LABEL) != "true":
            suffix = "label on the containing namespace"
            detail = f"admin access to devices requires the `{LABEL}: true` {suffix}"
            cause = checks.forbidden(f"{path}.adminAccess", detail)
            raise errors.invalid(attributes.resource, attributes.shown_name, [cause])

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return "" if the verdict depends on the object alone, and None if it must not be cached.

        With admin access, the verdict depends on the namespace's label, which may change.
        """
        return None if any(_admin_access_paths(attributes)) else ""


def _admin_access_paths(attributes: Attributes) -> Iterator[str]:
    """Yield the field paths of new requests and allocation results with `adminAccess`."""
    if attributes.subresource:
        if trees.at(attributes.old, "status.allocation") is None:
            results = trees.indexed(attributes.new, "status.allocation.devices.results")
            yield from (field_path for field_path, result in results if result.get("adminAccess"))
        return
    spec = trees.at(attributes.new, SPECS[attributes.resource.plural])
    # The reported path starts with "spec." for a template too.
    for field_path, request in trees.indexed(spec, "devices.requests", "spec."):
        if trees.at(request, "exactly.adminAccess"):
            yield field_path
