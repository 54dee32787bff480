"""Reports unsupported Service and pod settings, each with a log line and an Event."""

from pybernetes.api.core_v1 import Pod, Service
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.logs import get_logger

from ..core.table import Refusal, Route

log = get_logger("warnings")


class ServiceWarnings:
    """Records Warning events for Services and for pods with host ports."""

    def __init__(self, events: EventRecorder, services: Informer[Service]) -> None:
        self._events = events
        self._services = services

    def report_bind_error(self, route: Route, error: OSError) -> None:
        """Report a frontend that cannot be bound and is being retried."""
        log.error(
            "cannot listen, will retry",
            service=route.service,
            port_name=route.port_name,
            front=str(route.front),
            error=error.strerror,
        )
        text = f"cannot listen on {route.front}: {error.strerror}"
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
