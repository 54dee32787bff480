"""A parsed CustomResourceDefinition (CRD): the parts that the server keeps in memory.

Schemas make up most of a CRD, so they stay in the stored bytes and are parsed on demand.
Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apihelpers.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import orjson

from pybernetes.machinery import conditions
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from . import approval
from .versions import Versions

if TYPE_CHECKING:
    from .versions import WebhookConverter

GROUP: Final = "apiextensions.k8s.io"
PLURAL: Final = "customresourcedefinitions"
DEFINITIONS: Final = Resource(GROUP, "v1", "CustomResourceDefinition", PLURAL, namespaced=False)
FINALIZER: Final = "customresourcecleanup.apiextensions.k8s.io"
_STATUS_DEFAULT: Final = "schema.openAPIV3Schema.properties.status.default"


@dataclass(frozen=True, slots=True)
class Names:
    """The kind and resource names of a CRD."""

    plural: str = ""
    singular: str = ""
    kind: str = ""
    list_kind: str = ""
    short_names: tuple[str, ...] = ()
    categories: tuple[str, ...] = ()

    @classmethod
    def of(cls, names: Mapping[str, Any]) -> Names:
        """Read `spec.names` or `status.acceptedNames`."""
        return cls(
            plural=names.get("plural") or "",
            singular=names.get("singular") or "",
            kind=names.get("kind") or "",
            list_kind=names.get("listKind") or "",
            short_names=tuple(names.get("shortNames") or ()),
            categories=tuple(names.get("categories") or ()),
        )


@dataclass(frozen=True, slots=True, eq=False)
class Version:
    """One version of a CRD, without its schema."""

    name: str
    is_served: bool
    is_stored: bool
    is_deprecated: bool
    deprecation: str
    """The custom deprecationWarning; if empty, the default warning is used."""
    columns: tuple[Json, ...]
    selectable: tuple[str, ...]
    """The selectableFields paths, without the leading dot."""
    has_status: bool
    scale: Json | None


class Definition:
    """A stored CustomResourceDefinition."""

    __slots__ = (
        "_objects",
        "accepted",
        "annotations",
        "changed_at",
        "conditions",
        "converter",
        "defaults_status",
        "finalizers",
        "generation",
        "group",
        "is_deleted",
        "name",
        "names",
        "namespaced",
        "raw",
        "revision",
        "uid",
        "uses_webhook",
        "versions",
    )

    def __init__(self, raw: bytes, revision: int, previous: Definition | None = None) -> None:
        """Parse a CRD as stored at `revision`. `previous` is its previous revision, if any."""
        tree: Json = orjson.loads(raw)
        metadata = tree["metadata"]
        spec = tree["spec"]
        status = tree.get("status") or {}
        self.raw = raw
        """The CRD's JSON, shared with the watch cache."""
        self.revision = revision
        self.name: str = metadata["name"]
        self.uid: str = metadata.get("uid", "")
        self.generation: int = metadata.get("generation") or 0
        self.is_deleted = bool(metadata.get("deletionTimestamp"))
        self.finalizers = tuple(metadata.get("finalizers") or ())
        self.annotations: Mapping[str, str] = {
            key: value
            for key, value in (metadata.get("annotations") or {}).items()
            if key == approval.ANNOTATION
        }
        """Only the annotation `api-approved.kubernetes.io` is kept."""
        self.group: str = spec["group"]
        self.namespaced: bool = spec["scope"] == "Namespaced"
        self.names = Names.of(spec["names"])
        self.accepted = Names.of(status.get("acceptedNames") or {})
        """The names that the CRD controller has accepted; empty until the status has some."""
        self.conditions: tuple[Json, ...] = tuple(status.get("conditions") or ())
        self.changed_at = revision
        """The revision of the last known change of the spec.

        Custom resources that were written after it conform to the current schemas, except that
        they may lack the default status.
        """
        if previous is not None and previous.uid == self.uid:
            # Earlier releases bump the generation when they mark a CRD for deletion.
            is_newly_deleted = self.is_deleted and not previous.is_deleted
            generation_increase = self.generation - previous.generation
            is_spec_unchanged = generation_increase == 0 or (
                generation_increase == 1 and is_newly_deleted
            )
            if is_spec_unchanged:
                self.changed_at = previous.changed_at
        self.versions = tuple(_parse_version(version) for version in spec["versions"])
        self.defaults_status = any(
            trees.at(version, _STATUS_DEFAULT) is not None for version in spec["versions"]
        )
        """Whether a version has a default for `status` itself.

        A create drops the status after defaulting, so only reads supply that default.
        """
        self.uses_webhook = (spec.get("conversion") or {}).get("strategy") == "Webhook"
        """Whether the conversion strategy is Webhook."""
        self.converter: WebhookConverter | None = None
        """The client for the conversion webhook; `catalogue.py` sets it."""
        self._objects: Versions | None = None

    def is_true(self, condition: str) -> bool:
        """Return whether a status condition is True."""
        return conditions.is_true(self.conditions, condition)

    @property
    def is_served(self) -> bool:
        """Whether the CRD is Established or its names are accepted."""
        return self.is_true("Established") or self.is_true("NamesAccepted")

    @property
    def is_terminating(self) -> bool:
        """Whether the CRD is terminating, so that no custom resources may be created."""
        return self.is_deleted or self.is_true("Terminating")

    @property
    def stored(self) -> Version:
        """The storage version."""
        return next(version for version in self.versions if version.is_stored)

    @property
    def objects(self) -> Versions:
        """The compiled schemas and the conversion for this CRD's objects, built on first use."""
        if self._objects is None:
            self._objects = Versions(self.tree()["spec"], self.converter)
        return self._objects

    def restored(self, stored: Json) -> Json:
        """Return a stored object as reads show it: pruned and defaulted by the current schema.

        Kubernetes does this on every read. Here, an object that is known to conform is returned
        itself, and any other as a copy.
        """
        revision = int(trees.text_at(stored, "metadata.resourceVersion") or 0)
        if revision > self.changed_at and not self.lacks_default_status(stored):
            return stored
        copy: Json = orjson.loads(orjson.dumps(stored))
        self.objects.prune_and_default(copy)
        return copy

    def lacks_default_status(self, stored: Json) -> bool:
        """Return whether a stored object has no status, although the CRD has a default for it."""
        return self.defaults_status and "status" not in stored

    def schema(self, version: str) -> Json:
        """Return a version's schema, parsed afresh from the stored bytes."""
        for version_spec in self.tree()["spec"]["versions"]:
            if version_spec["name"] == version:
                return trees.dict_at(version_spec, "schema.openAPIV3Schema")
        raise KeyError(version)

    def tree(self) -> Json:
        """Return a fresh copy of the whole CRD, which the caller may modify."""
        parsed: Json = orjson.loads(self.raw)
        return parsed


def _parse_version(version: Json) -> Version:
    subresources = version.get("subresources") or {}
    return Version(
        version["name"],
        is_served=bool(version.get("served")),
        is_stored=bool(version.get("storage")),
        is_deprecated=bool(version.get("deprecated")),
        deprecation=version.get("deprecationWarning") or "",
        columns=tuple(version.get("additionalPrinterColumns") or ()),
        selectable=tuple(
            field["jsonPath"].removeprefix(".") for field in version.get("selectableFields") or ()
        ),
        has_status=subresources.get("status") is not None,
        scale=subresources.get("scale"),
    )
