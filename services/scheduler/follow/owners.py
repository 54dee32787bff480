"""Watches Services and pod controllers, whose selectors group pods for topology spreading."""

from pybernetes.api.apps_v1 import ReplicaSet, StatefulSet
from pybernetes.api.core_v1 import ReplicationController, Service
from pybernetes.client.informer import Informers
from pybernetes.machinery import labels
from pybernetes.machinery.labels import Selector

from ..core.framework import Change, Wake
from ..core.owner_selectors import OwnerSelectors

OWNERS = (Service, ReplicaSet, StatefulSet, ReplicationController)
"""The kinds that `follow_owners` watches."""

Controller = ReplicaSet | StatefulSet | ReplicationController


def follow_owners(informers: Informers, owners: OwnerSelectors, wake: Wake) -> None:
    """Keep the selectors in `owners` up to date with the informers."""
    changed = frozenset({Change.OWNERS})

    def on_service(old: Service | None, new: Service | None) -> None:
        if (service := new or old) is not None:
            selector = {} if new is None else new.spec.selector
            if owners.set_service(service.metadata.namespace, service.metadata.name, selector):
                wake(changed)

    def on_controller(old: Controller | None, new: Controller | None) -> None:
        if new is not None:
            key = new.kind, new.metadata.namespace, new.metadata.name
            if owners.set_controller(*key, _selector(new)):
                wake(changed)
        elif old is not None:
            owners.remove_controller(old.kind, old.metadata.namespace, old.metadata.name)
            wake(changed)

    informers.of(Service).add_handler(on_service)
    informers.of(ReplicaSet).add_handler(on_controller)
    informers.of(StatefulSet).add_handler(on_controller)
    informers.of(ReplicationController).add_handler(on_controller)


def _selector(controller: Controller) -> Selector:
    if isinstance(controller, ReplicationController):
        return labels.from_map(controller.spec.selector)
    return labels.from_label_selector(controller.spec.selector)
