# Generated from protos/kube by tools/genkube.py. Do not edit.
"""The kinds of apiregistration.k8s.io/v1."""

from datetime import datetime
from typing import ClassVar

from msgspec import Struct, field

from pybernetes.machinery.resource import Resource

from ._names import json_name
from .meta_v1 import ListMeta, ObjectMeta


class ServiceReference(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """References a Service and one of its ports."""

    namespace: str = ""
    name: str = ""
    port: int | None = None


class APIServiceSpec(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """An API group version and the Service that serves it."""

    service: ServiceReference | None = None
    group: str = ""
    version: str = ""
    insecure_skip_tls_verify: bool = False
    ca_bundle: str = ""
    group_priority_minimum: int = 0
    version_priority: int = 0


class APIServiceCondition(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A status condition of an APIService."""

    type: str = ""
    status: str = ""
    last_transition_time: datetime | None = None
    reason: str = ""
    message: str = ""


class APIServiceStatus(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Observed availability of an APIService."""

    conditions: tuple[APIServiceCondition, ...] = ()


class APIService(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """Registers the server for an API group version: the API server itself or an aggregated API server."""

    resource: ClassVar[Resource] = Resource(
        "apiregistration.k8s.io", "v1", "APIService", "apiservices", False
    )
    api_version: str = field(default_factory=lambda: "apiregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "APIService")
    metadata: ObjectMeta = ObjectMeta()
    spec: APIServiceSpec = APIServiceSpec()
    status: APIServiceStatus = APIServiceStatus()


class APIServiceList(
    Struct, frozen=True, kw_only=True, omit_defaults=True, gc=False, rename=json_name
):
    """A list of APIService objects."""

    api_version: str = field(default_factory=lambda: "apiregistration.k8s.io/v1")
    kind: str = field(default_factory=lambda: "APIServiceList")
    metadata: ListMeta = ListMeta()
    items: tuple[APIService, ...] = ()
