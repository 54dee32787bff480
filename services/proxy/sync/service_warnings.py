"""Reports unsupported Service and pod settings, each with a log line and an Event."""

from typing import Final

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import USE_POD_NETWORK

from ..core.table import Origin, Refusal, Route
from ..relay.sockets import needs_root

KUBERNETES_SERVICE: Final = "default/kubernetes"
CLUSTER_IP_FIX: Final = f"use a port from 1024, or run `{USE_POD_NETWORK}`"
HOST_IP_FIX: Final = "use a port from 1024, or a cluster that runs as root"
"""The fix for a host port or an external IP, for which a pod network does not help."""

log = get_logger("warnings")


class ServiceWarnings:
    """Records Warning events for Services and for pods with host ports."""

    def __init__(self, events: EventRecorder, services: Informer[Service]) -> None:
        self._events = events
        self._services = services
        self._logged_fixes: set[str] = set()

    def report_bind_error(self, route: Route, error: OSError) -> None:
        """Report a frontend that cannot be bound and is being retried."""
        if needs_root(route.front.port, error):
            self._report_low_port(route, error)
            return
        log.error(
            "cannot listen, will retry",
            service=route.service,
            port_name=route.port_name,
            front=str(route.front),
            error=error.strerror,
        )
        text = f"cannot listen on {route.front}: {error.strerror}"
        self._warn(route.service, "FailedListen", text, route.pod_uid)

    def _report_low_port(self, route: Route, error: OSError) -> None:
        """Report a port below 1024 in a rootless cluster: a known limit, so it is logged once."""
        is_cluster_ip = route.origin is Origin.CLUSTER and not route.pod_uid
        fix = CLUSTER_IP_FIX if is_cluster_ip else HOST_IP_FIX
        if fix not in self._logged_fixes:
            self._logged_fixes.add(fix)
            log.warning(
                "ports below 1024 are not served: they need root", first=route.service, fix=fix
            )
        if route.service != KUBERNETES_SERVICE:  # the user did not create it, and cannot change it
            text = f"cannot listen on {route.front}: {error.strerror}. Fix: {fix}"
            self._warn(route.service, "FailedListen", text, route.pod_uid)

    def report_refusal(self, refusal: Refusal) -> None:
        """Report a Service or host port that is invalid or conflicts with another."""
        log.error("service refused", service=refusal.service, reason=refusal.reason)
        event = "FailedListen" if refusal.pod_uid else "InconsistentService"
        self._warn(refusal.service, event, refusal.reason, refusal.pod_uid)

    def _warn(self, owner: str, reason: str, message: str, pod_uid: str) -> None:
        """Record an Event.

        `owner` is the "namespace/name" of a Service. For a host port, `pod_uid` is set, and `owner`
        names the pod.
        """
        namespace, _, name = owner.partition("/")
        subject: Service | Pod | None
        if pod_uid:
            subject = Pod(metadata=ObjectMeta(namespace=namespace, name=name, uid=pod_uid))
        else:
            subject = self._services.get(namespace, name)
        # The Service may have been deleted, or be known only from a saved routing table.
        if subject is not None:
            self._events.event(subject, "Warning", reason, message)
