"""Default topology spread selectors, derived from a pod's Services and its controller.

Source: kube-scheduler plugins/helper/spread.go.
"""

from collections.abc import Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector


class OwnerSelectors:
    """Selectors of Services, and of the controllers that make pods, by event."""

    def __init__(self) -> None:
        self.revision = 0
        """Grows with every change."""
        self._services: dict[str, dict[str, Selector]] = {}  # by namespace, then name
        self._controllers: dict[tuple[str, str, str], Selector] = {}  # kind, namespace, name

    def set_service(self, namespace: str, name: str, selector: Mapping[str, str]) -> bool:
        """Take a Service; return whether that changes who belongs together.

        An empty selector means that it has gone, or selects nothing.
        """
        services = self._services.setdefault(namespace, {})
        wanted = labels.from_map(selector) if selector else None
        if wanted == services.get(name):
            return False
        self.revision += 1
        if wanted is not None:
            services[name] = wanted
        else:
            del services[name]
        return True

    def set_controller(self, kind: str, namespace: str, name: str, selector: Selector) -> bool:
        """Take a ReplicaSet, StatefulSet or ReplicationController; return whether that is news."""
        key = kind, namespace, name
        if self._controllers.get(key) == selector:
            return False
        self.revision += 1
        self._controllers[key] = selector
        return True

    def remove_controller(self, kind: str, namespace: str, name: str) -> None:
        """Take one away."""
        self.revision += 1
        self._controllers.pop((kind, namespace, name), None)

    def selector_of(self, pod: Pod) -> Selector:
        """Return what selects a pod and its like; `EVERYTHING` if nothing is known of them."""
        meta = pod.metadata
        found = [
            service
            for service in self._services.get(meta.namespace, {}).values()
            if service.matches(meta.labels)
        ]
        for owner in meta.owner_references:
            if owner.controller:
                key = owner.kind, meta.namespace, owner.name
                found.append(self._controllers.get(key, labels.EVERYTHING))
        requirements = dict.fromkeys(each for selector in found for each in selector.requirements)
        return Selector(tuple(sorted(requirements, key=lambda each: each.key)))
