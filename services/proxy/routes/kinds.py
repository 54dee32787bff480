"""Runs an informer for each Gateway API kind whose CRD is established, in a served version."""

import types
from collections.abc import Callable
from functools import partial
from typing import cast

import msgspec

from pybernetes.client.informer import Informer
from pybernetes.machinery import conditions, errors
from pybernetes.machinery.resource import Json, Resource

from ..core.routes.objects import GROUP, Object
from .lookups import Key, Lookups
from .wiring import CrdMetadata, Proxy
from .writer import Writer

KINDS = {
    f"{plural}.{GROUP}": kind
    for plural, kind in (
        ("gatewayclasses", "GatewayClass"),
        ("gateways", "Gateway"),
        ("httproutes", "HTTPRoute"),
        ("grpcroutes", "GRPCRoute"),
        ("tlsroutes", "TLSRoute"),
        ("referencegrants", "ReferenceGrant"),
    )
}
"""The Gateway API kinds by CRD name."""
VERSIONS = ("v1", "v1beta1", "v1alpha3", "v1alpha2")
"""The supported API versions, in order of preference."""


class _Version(msgspec.Struct):
    name: str
    served: bool


class _Spec(msgspec.Struct):
    versions: list[_Version]


class _Crd(CrdMetadata, frozen=True):
    """A CRD without its schemas, which are large."""

    metadata_only = False  # unlike the base class, fetch the whole object
    spec: _Spec | None = None
    status: Json = msgspec.field(default_factory=dict)


class Kinds:
    """Watches the Gateway API CRDs, which the user may add, upgrade and remove at any time."""

    def __init__(
        self, proxy: Proxy, lookups: Lookups, writer: Writer, changed: Callable[[Key], None]
    ) -> None:
        """Start to watch the CRDs.

        `changed` is called with the (kind, namespace, name) of each object that changes.
        `lookups.follow` subscribes such a callback to an informer. `writer` runs queued API calls
        in the background.
        """
        self.informers: dict[str, Informer[Object]] = {}
        """The running informers by kind."""
        self._proxy = proxy
        self._lookups = lookups
        self._writer = writer
        self._on_object_change = changed
        self._unfetched_crds: set[str] = set()  # changed since they were last fetched
        self._crds = proxy.informers.of(CrdMetadata)
        lookups.follow(self._crds, self._crd_changed)

    @property
    def is_synced(self) -> bool:
        """Whether the cache of every installed kind has synced."""
        return not self._unfetched_crds and self._lookups.is_synced(
            self._crds, *self.informers.values()
        )

    def get(self, key: Key) -> Object | None:
        """Return an object; None also if its kind is not installed."""
        kind, namespace, name = key
        informer = self.informers.get(kind)
        return informer.get(namespace, name) if informer else None

    def _crd_changed(self, key: Key) -> None:
        _, _, name = key
        if name in KINDS:
            self._unfetched_crds.add(name)
            # The writer's queue retries failures.
            self._writer.add(key, partial(self._update_informer, name))

    async def _update_informer(self, name: str) -> None:
        """Fetch a CRD, and start, replace or stop the informer of its kind accordingly."""
        try:
            resource = _served_resource(await self._proxy.client.get(_Crd, name))
        except errors.NotFound:
            resource = None
        self._unfetched_crds.discard(name)
        kind = KINDS[name]
        old_informer = self.informers.get(kind)
        if old_informer is not None and old_informer.kind.resource != resource:
            self._proxy.informers.drop(self.informers.pop(kind))
            self._lookups.unfollow(old_informer)
            for obj in old_informer.list():
                self._on_object_change((kind, obj.metadata.namespace, obj.metadata.name))
        if resource is not None and kind not in self.informers:
            self.informers[kind] = self._proxy.informers.of(_object_class(resource))
            self._lookups.follow(self.informers[kind], self._on_object_change)
        # This key names no object. It wakes the Gateway controller, to say that the kinds changed.
        self._lookups.mark(("CRD", "", ""))


def _served_resource(crd: _Crd) -> Resource | None:
    """Return the resource to watch for a CRD; None if it serves no version that we support."""
    versions = crd.spec.versions if crd.spec else []
    served_names = {version.name for version in versions if version.served}
    version = next((name for name in VERSIONS if name in served_names), None)
    is_established = conditions.is_true(crd.status.get("conditions"), "Established")
    if version is None or not is_established or crd.metadata.deletion_timestamp is not None:
        return None
    name = crd.metadata.name
    kind = KINDS[name]
    plural, _, _ = name.partition(".")
    return Resource(GROUP, version, kind, plural, namespaced=kind != "GatewayClass")


def _object_class(resource: Resource) -> type[Object]:
    """Return a subclass of `Object` for one resource, because an informer is made for a class."""
    cls = types.new_class(
        resource.kind, (Object,), {"frozen": True}, lambda body: body.update(resource=resource)
    )
    return cast("type[Object]", cls)
