"""The health of the other control plane components, as ComponentStatus objects.

The scheduler and the controller manager renew a Lease, which shows whether they are alive.
"""

from collections.abc import Mapping
from datetime import datetime, timedelta
from types import MappingProxyType
from typing import Final

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json

from . import trees

NAMESPACE: Final = "kube-system"
LEASES: Final[Mapping[str, str]] = MappingProxyType(
    {"controller-manager": "kube-controller-manager", "scheduler": "kube-scheduler"}
)
"""Maps each component to its leader election Lease."""


def of_lease(name: str, lease: Json | None, now: datetime) -> Json:
    """Return a component's status from its Lease, which is None if it does not exist."""
    lease_name = f"the Lease {NAMESPACE}/{LEASES[name]}"
    renew_time = trees.text_at(lease, "spec.renewTime")
    holder = trees.text_at(lease, "spec.holderIdentity")
    if not renew_time:
        return _component_status(name, "Unknown", f"{lease_name} does not exist")
    expires_at = timestamps.parse(renew_time) + timedelta(
        seconds=trees.int_at(lease, "spec.leaseDurationSeconds")
    )
    if not holder:
        return _component_status(name, "False", f"{lease_name} has no holder")
    if expires_at < now:
        return _component_status(
            name, "False", f"{holder} has not renewed {lease_name} since {renew_time}"
        )
    return _component_status(name, "True", "ok")


def of_member(number: int, problem: str) -> Json:
    """Return the status of a member of the store.

    An empty `problem` means that the member is healthy.
    """
    return _component_status(f"etcd-{number}", "False" if problem else "True", problem or "ok")


def _component_status(name: str, status: str, message: str) -> Json:
    return {
        "kind": "ComponentStatus",
        "apiVersion": "v1",
        "metadata": {"name": name},
        "conditions": [{"type": "Healthy", "status": status, "message": message}],
    }
