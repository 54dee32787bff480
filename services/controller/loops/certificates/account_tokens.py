"""The ServiceAccount token controller, for token Secrets."""

from pybernetes.api.core_v1 import Secret, ServiceAccount
from pybernetes.client.kinds import Key, key_of
from pybernetes.machinery import errors, well_known

from ...config import Config
from ...core.certificates import account_tokens
from ...shell import Controller
from ..parts import ControllerContext, Loop, on_change
from .cluster_ca import ClusterCa


class AccountToken(Secret, frozen=True):
    """A Secret of type service-account-token; a separate type gives it its own informer."""


def token_secrets(context: ControllerContext, config: Config) -> Loop:
    """Populate token Secrets, and delete them when their ServiceAccount is deleted.

    Kubernetes: `NewTokensController`.
    """
    accounts = context.caches.accounts
    secrets = context.caches.of(
        AccountToken, field_selector=f"type={well_known.SERVICE_ACCOUNT_SECRET}"
    )
    secrets.add_index("account", lambda secret: (_account_key(secret),))
    accounts.add_index("secret", _secret_keys)
    ca = ClusterCa(config.cluster_ca)

    async def observe(key: Key) -> account_tokens.Observation | None:
        namespace, name = key
        secret = secrets.get(namespace, name)
        if secret is None:
            # The Secret was deleted, but a ServiceAccount may still list it in `secrets`.
            referencing = accounts.by_index("secret", f"{namespace}/{name}")
            return account_tokens.DeletedSecret(name, referencing[0]) if referencing else None
        account = await _find_account(context, secret)
        token = ""
        if account is not None and account_tokens.needs_token(secret):
            issued = await context.client.create_raw(
                ServiceAccount.resource,
                account_tokens.request(secret),
                namespace,
                subresource="token",
                name=account.metadata.name,
            )
            token = issued["status"]["token"]
        return account_tokens.Observed(secret, account, token, ca.pem)

    controller: Controller[Key, account_tokens.Observation] = context.controller(
        "serviceaccount-token",
        observe=observe,
        reconcile=account_tokens.reconcile,
        keys=lambda: map(key_of, secrets.list()),
        needs=(secrets, accounts),
    )

    def account_changed(old: ServiceAccount | None, new: ServiceAccount | None) -> None:
        """Enqueue the token Secrets of a deleted ServiceAccount.

        Kubernetes: `syncServiceAccount`.
        """
        if old is not None and new is None:
            for secret in secrets.by_index("account", "/".join(key_of(old))):
                controller.queue.add(key_of(secret))

    def ca_changed() -> None:
        for secret in secrets.list():
            controller.queue.add(key_of(secret))

    ca.follow(context.tasks, ca_changed)
    secrets.add_handler(on_change(lambda secret: controller.queue.add(key_of(secret))))
    accounts.add_handler(account_changed)
    return controller


async def _find_account(context: ControllerContext, secret: Secret) -> ServiceAccount | None:
    """Return a Secret's ServiceAccount; on a cache miss, get it from the API server.

    Return None if it does not exist, or if the Secret names a UID and the account has another.

    Kubernetes: `getServiceAccount`.
    """
    meta = secret.metadata
    name = meta.annotations.get(well_known.SERVICE_ACCOUNT_NAME, "")
    required_uid = meta.annotations.get(account_tokens.UID, "")

    def has_required_uid(candidate: ServiceAccount) -> bool:
        return not required_uid or candidate.metadata.uid == required_uid

    account = context.caches.accounts.get(meta.namespace, name)
    if account is None or not has_required_uid(account):
        try:
            account = await context.client.get(ServiceAccount, name, meta.namespace)
        except errors.NotFound:
            return None
    return account if has_required_uid(account) else None


def _account_key(secret: Secret) -> str:
    meta = secret.metadata
    return f"{meta.namespace}/{meta.annotations.get(well_known.SERVICE_ACCOUNT_NAME, '')}"


def _secret_keys(account: ServiceAccount) -> tuple[str, ...]:
    return tuple(f"{account.metadata.namespace}/{ref.name}" for ref in account.secrets)
