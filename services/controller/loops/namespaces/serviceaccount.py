"""The ServiceAccount controller, which creates each namespace's default account."""

from pybernetes.api.core_v1 import ConfigMap, Namespace, ServiceAccount

from ...config import Config
from ...core.certificates import root_ca
from ...core.namespaces import serviceaccount
from ..parts import ControllerContext, Loop

PUBLISHER = "root-ca-certificate-publisher"
"""The controller that creates the ConfigMap kube-root-ca.crt in every namespace."""


def service_accounts(context: ControllerContext, config: Config) -> Loop:
    """Build the controller that creates each namespace's default ServiceAccount.

    If the root CA is published, the controller first waits a limited time for the namespace's
    ConfigMap kube-root-ca.crt, which pods mount together with their token.
    """
    caches = context.caches
    is_published = config.cluster_ca is not None and config.is_enabled(PUBLISHER)

    async def observe(name: str) -> serviceaccount.Observed | None:
        namespace = caches.namespaces.get("", name)
        if namespace is None:
            return None
        account = caches.accounts.get(name, serviceaccount.DEFAULT)
        has_root_ca = not is_published or caches.root_cas.get(name, root_ca.NAME) is not None
        return serviceaccount.Observed(namespace, account, has_root_ca, context.clock.now())

    controller = context.controller(
        "serviceaccount",
        observe=observe,
        reconcile=serviceaccount.reconcile,
        keys=lambda: [namespace.metadata.name for namespace in caches.namespaces.list()],
        needs=(caches.namespaces, caches.accounts, caches.root_cas),
    )

    def namespace_changed(old: Namespace | None, new: Namespace | None) -> None:
        if new is not None:
            controller.queue.add(new.metadata.name)

    def account_changed(old: ServiceAccount | None, new: ServiceAccount | None) -> None:
        if old is not None and new is None and old.metadata.name == serviceaccount.DEFAULT:
            controller.queue.add(old.metadata.namespace)

    def root_ca_changed(old: ConfigMap | None, new: ConfigMap | None) -> None:
        if old is None and new is not None:
            controller.queue.add(new.metadata.namespace)

    caches.namespaces.add_handler(namespace_changed)
    caches.accounts.add_handler(account_changed)
    caches.root_cas.add_handler(root_ca_changed)
    return controller
