"""Builds the authorizer chain from --authorization-mode or a configuration file.

Source: Kubernetes pkg/kubeapiserver/options/authorization.go.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import AsyncExitStack
from pathlib import Path

from pybernetes.component.clock import Clock
from pybernetes.machinery import durations
from pybernetes.machinery.releases import Release

from ..core.auth import authorization_settings
from ..core.auth.authorization_settings import MODES, REVIEWS, WEBHOOK, Mode, Webhook
from ..core.auth.grants import ALL, Access, PathGrant, ResourceGrant, Verdict
from ..core.resource import Requester
from ..settings.options import DEFAULT_MODES, AuthorizationOptions
from ..settings.settings_file import ReloadedSettings, load, raise_if_invalid
from ..storage.cache import Caches
from .authz import Authorizer, Authorizers, Permissions
from .nodes import Nodes
from .rbac import Rbac

_EVERYTHING = (
    ResourceGrant(verbs=(ALL,), groups=(ALL,), resources=(ALL,)),
    PathGrant(verbs=(ALL,), paths=(ALL,)),
)
"""Grants of every verb on every resource, and on every non-resource URL."""


class ReloadedAuthorizers:
    """Authorizes with the latest valid configuration."""

    def __init__(self, file: Path, read: Callable[[], Authorizers], clock: Clock) -> None:
        """`read` raises ValueError for an invalid file; at startup that error propagates."""
        self._settings = ReloadedSettings("authorization", file, read, clock)

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        return await self._settings.newest().authorize(user, access)

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        return self._settings.newest().rules_for(user, namespace)


class Always:
    """AlwaysAllow and AlwaysDeny."""

    def __init__(self, *, allows: bool) -> None:
        self._verdict = Verdict(allows, "" if allows else "Everything is forbidden.")
        self._permissions = Permissions(_EVERYTHING if allows else ())

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        return self._verdict

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        return self._permissions


def authorizers_of(
    options: AuthorizationOptions,
    caches: Caches,
    rbac: Rbac,
    clock: Clock,
    closing: AsyncExitStack,
    release: Release,
) -> Authorizers:
    """Build the authorizer chain. Raises ValueError for invalid settings.

    `closing` closes the connections to webhooks.
    """
    built_in: Mapping[str, Authorizer] = {
        "Node": Nodes(caches, release),
        "RBAC": rbac,
        "AlwaysAllow": Always(allows=True),
        "AlwaysDeny": Always(allows=False),
    }

    def build(mode: Mode) -> Authorizer:
        if mode.webhook is None:
            return built_in[mode.type]
        return _webhook_authorizer(mode.webhook, clock, closing)

    file = options.authorization_config
    if file is None:
        return Authorizers([build(mode) for mode in _modes_from_flags(options)])
    # A reload may change the webhooks, but must keep the other authorizers.
    required_types = {mode.type for mode in _modes_from_file(options)} - {WEBHOOK}

    def read() -> Authorizers:
        modes = _modes_from_file(options)
        if missing := required_types - {mode.type for mode in modes}:
            raise ValueError(f"missing required types: [{' '.join(sorted(missing))}]")
        return Authorizers([build(mode) for mode in modes])

    return Authorizers([ReloadedAuthorizers(file, read, clock)])


def _webhook_authorizer(settings: Webhook, clock: Clock, closing: AsyncExitStack) -> Authorizer:
    from .authorization_webhook import AuthorizationWebhook
    from .kubeconfig import load_webhook

    remote, url = load_webhook(settings.file, settings.timeout_s)
    closing.push_async_callback(remote.close)
    return AuthorizationWebhook(remote, url, settings, clock)


def _modes_from_flags(options: AuthorizationOptions) -> Iterator[Mode]:
    mode_types = options.authorization_mode or DEFAULT_MODES
    file = options.authorization_webhook_config_file
    for mode_type in mode_types:
        if mode_type not in MODES:
            raise ValueError(f'authorization-mode "{mode_type}" is not a valid mode')
    if len({*mode_types}) < len(mode_types):
        modes_text = " ".join(f'"{mode_type}"' for mode_type in mode_types)
        raise ValueError(f"authorization-mode [{modes_text}] has mode specified more than once")
    if file is not None and WEBHOOK not in mode_types:
        raise ValueError("cannot specify --authorization-webhook-config-file without mode Webhook")
    if file is None and WEBHOOK in mode_types:
        raise ValueError("authorization-mode Webhook's authorization config file not passed")
    version = options.authorization_webhook_version
    if version not in REVIEWS:  # the supported versions of SubjectAccessReview
        raise ValueError(
            f'unsupported authorization webhook version "{version}", supported versions are "v1", '
            '"v1beta1"'
        )
    for mode_type in mode_types:
        webhook = None
        if mode_type == WEBHOOK and file is not None:
            allowed_s = durations.parse(options.authorization_webhook_cache_authorized_ttl) / 1e9
            denied_s = durations.parse(options.authorization_webhook_cache_unauthorized_ttl) / 1e9
            webhook = Webhook(file=file, version=version, allowed_s=allowed_s, refused_s=denied_s)
        yield Mode(type=mode_type, name=mode_type.lower(), webhook=webhook)


def _modes_from_file(options: AuthorizationOptions) -> list[Mode]:
    from .expressions import compile_expression

    file = options.authorization_config
    assert file is not None
    if options.authorization_mode or options.authorization_webhook_config_file:
        raise ValueError(
            "--authorization-config can not be specified when --authorization-mode or "
            "--authorization-webhook-* flags are defined"
        )
    settings = authorization_settings
    tree = load(file, settings.GROUP, settings.KIND, settings.VERSIONS, settings.FIELDS)
    # The callback compiles a webhook's matchConditions: CEL with the variable `request`.
    modes, causes = settings.read(
        tree, lambda text: compile_expression(text, "request", is_condition=True)
    )
    raise_if_invalid(f"{file}: invalid authorization configuration", causes)
    for mode in modes:
        if mode.type != WEBHOOK and mode.name != mode.type.lower():
            expected = f"expected name {mode.type.lower()} for authorizer {mode.type}"
            raise ValueError(f"{file}: {expected} instead of {mode.name}")
    return modes
