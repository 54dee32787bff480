"""Default topology spread selectors, derived from a pod's Services and its controller.

Source: kube-scheduler plugins/helper/spread.go.
"""

from collections.abc import Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector


class OwnerSelectors:
    """The selectors of Services and of pod controllers, updated by watch events."""

    def __init__(self) -> None:
        self.revision = 0
        """Incremented on every change."""
        self._services: dict[str, dict[str, Selector]] = {}  # by namespace, then name
        self._controllers: dict[tuple[str, str, str], Selector] = {}  # kind, namespace, name

    def set_service(self, namespace: str, name: str, selector: Mapping[str, str]) -> bool:
        """Update a Service's selector; return whether it changed.

        An empty selector means that the Service was deleted or selects nothing.
        """
        services = self._services.get(namespace, {})
        parsed = labels.from_map(selector) if selector else None
        if parsed == services.get(name):
            return False
        self.revision += 1
        if parsed is not None:
            self._services.setdefault(namespace, services)[name] = parsed
        elif len(services) > 1:
            del services[name]
        else:
            del self._services[namespace]
        return True

    def set_controller(self, kind: str, namespace: str, name: str, selector: Selector) -> bool:
        """Update a ReplicaSet's, StatefulSet's or RC's selector; return whether it changed."""
        key = kind, namespace, name
        if self._controllers.get(key) == selector:
            return False
        self.revision += 1
        self._controllers[key] = selector
        return True

    def remove_controller(self, kind: str, namespace: str, name: str) -> None:
        self.revision += 1
        self._controllers.pop((kind, namespace, name), None)

    def selector_of(self, pod: Pod) -> Selector:
        """Return the merged selector of a pod's Services and controller; `EVERYTHING` if none.

        Kubernetes: `DefaultSelector`.
        """
        meta = pod.metadata
        selectors = [
            service
            for service in self._services.get(meta.namespace, {}).values()
            if service.matches(meta.labels)
        ]
        for owner in meta.owner_references:
            if owner.controller and owner.api_version in ("v1", "apps/v1"):
                key = owner.kind, meta.namespace, owner.name
                selectors.append(self._controllers.get(key, labels.EVERYTHING))
        requirements = dict.fromkeys(
            requirement for selector in selectors for requirement in selector.requirements
        )
        return Selector(tuple(sorted(requirements, key=lambda requirement: requirement.key)))
