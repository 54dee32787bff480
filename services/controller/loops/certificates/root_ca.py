"""The root CA certificate publisher controller."""

from pybernetes.api.core_v1 import ConfigMap, Namespace

from ...config import Config
from ...core.certificates import root_ca
from ..parts import ControllerContext, Loop
from .cluster_ca import ClusterCa


def root_ca_publisher(context: ControllerContext, config: Config) -> Loop:
    """Publish the cluster's CA bundle to every namespace."""
    caches = context.caches
    ca = ClusterCa(config.cluster_ca)

    async def observe(name: str) -> root_ca.Observed | None:
        namespace = caches.namespaces.get("", name)
        if namespace is None:
            return None
        return root_ca.Observed(namespace, caches.root_cas.get(name, root_ca.NAME), ca.pem)

    controller = context.controller(
        "root-ca-certificate-publisher",
        observe=observe,
        reconcile=root_ca.reconcile,
        keys=lambda: [namespace.metadata.name for namespace in caches.namespaces.list()],
        needs=(caches.namespaces, caches.root_cas),
    )

    def namespace_changed(old: Namespace | None, new: Namespace | None) -> None:
        if new is not None:
            controller.queue.add(new.metadata.name)

    def root_ca_changed(old: ConfigMap | None, new: ConfigMap | None) -> None:
        if old is not None:
            controller.queue.add(old.metadata.namespace)

    def ca_changed() -> None:
        for namespace in caches.namespaces.list():
            controller.queue.add(namespace.metadata.name)

    ca.follow(context.tasks, ca_changed)
    caches.namespaces.add_handler(namespace_changed)
    caches.root_cas.add_handler(root_ca_changed)
    return controller
