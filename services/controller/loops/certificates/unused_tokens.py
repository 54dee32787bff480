"""The legacy ServiceAccount token cleaner controller."""

import msgspec

from pybernetes.api.core_v1 import ConfigMap, Secret, ServiceAccount
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import well_known

from ...config import Config
from ...core.certificates import unused_tokens
from ..parts import ControllerContext, Loop
from .account_tokens import AccountToken

TRACKING_CONFIG_MAP = "kube-apiserver-legacy-service-account-token-tracking"


class TrackingConfigMap(ConfigMap, frozen=True):
    """The ConfigMap that records since when the API server tracks legacy token usage."""


def unused_token_cleaner(context: ControllerContext, _: Config) -> Loop:
    """Delete auto-generated legacy tokens that are unused."""
    caches = context.caches
    secrets = caches.of(AccountToken, field_selector=f"type={well_known.SERVICE_ACCOUNT_SECRET}")
    selector = f"metadata.name={TRACKING_CONFIG_MAP}"
    tracking = caches.of(TrackingConfigMap, field_selector=selector, namespace="kube-system")

    async def observe(key: Key) -> unused_tokens.Observed | None:
        secret = secrets.get(*key)
        if secret is None:
            return None
        config_map = tracking.get("kube-system", TRACKING_CONFIG_MAP)
        since = unused_tokens.parse_day(config_map.data.get("since")) if config_map else None
        is_listed = is_listed_by_account(secret)
        return unused_tokens.Observed(
            secret=secret,
            is_named=is_listed,
            is_mounted=is_listed and is_mounted(secret),
            tracked_since=since,
            now=context.clock.now(),
        )

    def is_listed_by_account(secret: Secret) -> bool:
        """Whether the Secret's ServiceAccount lists it in `secrets`.

        Kubernetes: `hasSecretReference`.
        """
        meta = secret.metadata
        account = caches.accounts.get(
            meta.namespace, meta.annotations.get(well_known.SERVICE_ACCOUNT_NAME, "")
        )
        return account is not None and any(ref.name == meta.name for ref in account.secrets)

    def is_mounted(secret: Secret) -> bool:
        """Whether the Secret's name appears anywhere in a pod's spec.

        Kubernetes: `getMountedSecretNames`.
        """
        quoted = msgspec.json.encode(secret.metadata.name)
        pods = caches.pods.list(secret.metadata.namespace)
        return any(quoted in msgspec.json.encode(pod.spec) for pod in pods)

    controller = context.controller(
        "legacy-serviceaccount-token-cleaner",
        observe=observe,
        reconcile=unused_tokens.reconcile,
        keys=lambda: map(key_of, secrets.list()),
        needs=(secrets, tracking, caches.accounts, caches.pods),
    )

    def token_changed(old: AccountToken | None, new: AccountToken | None) -> None:
        if new is not None:
            controller.queue.add(key_of(new))

    def account_changed(old: ServiceAccount | None, new: ServiceAccount | None) -> None:
        if new is not None:
            for ref in new.secrets:
                controller.queue.add((new.metadata.namespace, ref.name))

    def tracking_changed(old: TrackingConfigMap | None, new: TrackingConfigMap | None) -> None:
        for secret in secrets.list():
            controller.queue.add(key_of(secret))

    tracking.add_handler(tracking_changed)
    secrets.add_handler(token_changed)
    caches.accounts.add_handler(account_changed)
    return controller
