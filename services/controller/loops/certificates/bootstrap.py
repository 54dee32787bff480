"""The bootstrap signer and token cleaner controllers."""

from pybernetes.api.core_v1 import ConfigMap, Secret
from pybernetes.client.informer import Informer
from pybernetes.machinery import well_known

from ...config import Config
from ...core.certificates import bootstrap
from ..parts import ControllerContext, Loop


class TokenSecret(Secret, frozen=True):
    """A bootstrap token Secret; a separate type gives it its own informer."""


class ClusterInfo(ConfigMap, frozen=True):
    """The public cluster-info ConfigMap."""


def _tokens(context: ControllerContext) -> Informer[TokenSecret]:
    selector = f"type={well_known.BOOTSTRAP_TOKEN_SECRET}"
    return context.caches.of(TokenSecret, field_selector=selector, namespace=bootstrap.NAMESPACE)


def token_cleaner(context: ControllerContext, _: Config) -> Loop:
    """Delete each bootstrap token when it expires."""
    tokens = _tokens(context)

    async def observe(name: str) -> bootstrap.Token | None:
        secret = tokens.get(bootstrap.NAMESPACE, name)
        return None if secret is None else bootstrap.Token(secret, context.clock.now())

    controller = context.controller(
        "token-cleaner",
        observe=observe,
        reconcile=bootstrap.clean,
        keys=lambda: [secret.metadata.name for secret in tokens.list()],
        needs=(tokens,),
    )

    def token_changed(old: TokenSecret | None, new: TokenSecret | None) -> None:
        if new is not None:
            controller.queue.add(new.metadata.name)

    tokens.add_handler(token_changed)
    return controller


def bootstrap_signer(context: ControllerContext, _: Config) -> Loop:
    """Sign cluster-info, so that joining nodes can verify it with their bootstrap token."""
    tokens = _tokens(context)
    selector = f"metadata.name={bootstrap.INFO}"
    infos = context.caches.of(
        ClusterInfo, field_selector=selector, namespace=bootstrap.INFO_NAMESPACE
    )

    async def observe(name: str) -> bootstrap.Signatures | None:
        info = infos.get(bootstrap.INFO_NAMESPACE, name)
        if info is None:
            return None
        return bootstrap.Signatures(info, tuple(tokens.list()), context.clock.now())

    controller = context.controller(
        "bootstrap-signer",
        observe=observe,
        reconcile=bootstrap.sign,
        keys=lambda: (bootstrap.INFO,),
        needs=(tokens, infos),
    )

    def changed(old: object, new: object) -> None:
        controller.queue.add(bootstrap.INFO)

    tokens.add_handler(changed)
    infos.add_handler(changed)
    return controller
