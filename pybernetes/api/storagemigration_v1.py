# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of storagemigration.k8s.io/v1."""

from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import Condition, GroupResource, ListMeta, ObjectMeta


class StorageVersionMigrationSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """What to migrate. Immutable."""

    resource: GroupResource = GroupResource()


class StorageVersionMigrationStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """The progress of a migration."""

    conditions: tuple[Condition, ...] = ()
    resource_version: str = ""


class StorageVersionMigration(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A StorageVersionMigration rewrites all objects of a resource, with the current storage version and encryption key."""

    resource: ClassVar[Resource] = Resource(
        "storagemigration.k8s.io", "v1", "StorageVersionMigration", "storageversionmigrations", False
    )
    api_version: str = field(default_factory=lambda: "storagemigration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "StorageVersionMigration")
    metadata: ObjectMeta = ObjectMeta()
    spec: StorageVersionMigrationSpec = StorageVersionMigrationSpec()
    status: StorageVersionMigrationStatus = StorageVersionMigrationStatus()


class StorageVersionMigrationList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of StorageVersionMigration objects."""

    api_version: str = field(default_factory=lambda: "storagemigration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "StorageVersionMigrationList")
    metadata: ListMeta = ListMeta()
    items: tuple[StorageVersionMigration, ...] = ()
