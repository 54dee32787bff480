"""What the client needs of a typed object: its API resource, its metadata and its cache key."""

from collections.abc import Mapping
from datetime import datetime
from typing import ClassVar, Protocol

from pybernetes.machinery.resource import Resource

Key = tuple[str, str]
"""(namespace, name); the namespace of a cluster-scoped object is empty."""


class Meta(Protocol):
    """The part of ObjectMeta that the client itself reads."""

    @property
    def name(self) -> str:
        """The object's name, unique within its namespace and resource."""
        ...

    @property
    def namespace(self) -> str:
        """The object's namespace; empty for cluster-scoped objects."""
        ...

    @property
    def uid(self) -> str:
        """The object's UID, which is globally unique and never reused."""
        ...

    @property
    def resource_version(self) -> str:
        """The revision of the object's last write."""
        ...

    @property
    def deletion_timestamp(self) -> datetime | None:
        """The time at which deletion was requested, or None."""
        ...

    @property
    def labels(self) -> Mapping[str, str]:
        """The object's labels."""
        ...


class Kind(Protocol):
    """A typed view of one kind: a Struct of `pybernetes.api`, or a type of your own."""

    resource: ClassVar[Resource]

    @property
    def metadata(self) -> Meta:
        """The object's ObjectMeta."""
        ...


def is_metadata_only(kind: type[Kind]) -> bool:
    """Return whether a type declares `metadata_only = True`: the server then sends nothing else."""
    return bool(getattr(kind, "metadata_only", False))


def key_of(obj: Kind) -> Key:
    """Return (namespace, name)."""
    return (obj.metadata.namespace, obj.metadata.name)
