"""The Available condition of an APIService, with Kubernetes' reasons and messages.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/controllers/status.
"""

from collections.abc import Sequence
from datetime import datetime
from typing import Any, Final

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees

AVAILABLE: Final = "Available"
HTTPS_PORT: Final = 443


@dataclass(frozen=True, slots=True)
class Condition:
    """The status, reason and message of an Available condition."""

    status: str
    reason: str
    message: str


LOCAL: Final = Condition("True", "Local", "Local APIServices are always available")
PASSED: Final = Condition("True", "Passed", "all checks passed")


def discovery_failed(message: str) -> Condition:
    """Return the condition for a failed discovery check."""
    return Condition("False", "FailedDiscoveryCheck", message)


def check_service(
    reference: Json, service: Json | None, slices: Sequence[Json]
) -> Condition | None:
    """Check the APIService's Service and endpoints. Return the failure condition, or None.

    `reference` is the APIService's `spec.service`, and `slices` are that Service's EndpointSlices.
    Ports and endpoints are checked only for a Service of type ClusterIP.
    """
    name = reference["name"]
    namespace = reference["namespace"]
    description = f'service/{name} in "{namespace}"'
    port = reference.get("port") or HTTPS_PORT
    if service is None:
        return Condition("False", "ServiceNotFound", f"{description} is not present")
    if (trees.text_at(service, "spec.type") or "ClusterIP") != "ClusterIP":
        return None
    port_names = [
        str(service_port.get("name") or "")
        for service_port in trees.list_at(service, "spec.ports")
        if service_port["port"] == port
    ]
    if not port_names:
        return Condition(
            "False", "ServicePortError", f"{description} is not listening on port {port}"
        )
    if not slices:
        message = f"cannot find endpointslices for {description}"
        return Condition("False", "EndpointsNotFound", message)
    port_name = port_names[0]
    if not any(_has_ready_endpoint(endpoint_slice, port_name) for endpoint_slice in slices):
        message = f'endpointslices for {description} have no addresses with port name "{port_name}"'
        return Condition("False", "MissingEndpoints", message)
    return None


def is_available(apiservice: Json) -> bool:
    """Return whether the APIService is Available, so that requests can be proxied to it."""
    condition = _available_condition(apiservice)
    return condition is not None and condition.get("status") == "True"


def with_condition(apiservice: Json, new: Condition, now: datetime) -> Json | None:
    """Return the APIService with the condition set, or None if it is unchanged."""
    old = _available_condition(apiservice)
    fields = {"status": new.status, "reason": new.reason, "message": new.message}
    if old is not None and fields.items() <= old.items():
        return None
    since = timestamps.format(now)
    if old is not None and old.get("status") == new.status:
        since = old.get("lastTransitionTime", "")
    condition = {"type": AVAILABLE, **({"lastTransitionTime": since} if since else {}), **fields}
    conditions: list[Any] = [
        condition if existing is old else existing
        for existing in trees.list_at(apiservice, "status.conditions")
    ]
    if old is None:
        conditions.append(condition)
    return {**apiservice, "status": {"conditions": conditions}}


def _available_condition(apiservice: Json) -> Json | None:
    for existing in trees.list_at(apiservice, "status.conditions"):
        if existing.get("type") == AVAILABLE:
            condition: Json = existing
            return condition
    return None


def _has_ready_endpoint(endpoint_slice: Json, port_name: str) -> bool:
    has_port = any(
        (port.get("name") or "") == port_name and port.get("port")
        for port in trees.list_at(endpoint_slice, "ports")
    )
    return has_port and any(
        trees.at(endpoint, "conditions.ready") is not False
        for endpoint in trees.list_at(endpoint_slice, "endpoints")
    )
