"""The permissions that a client needs to impersonate another user.

A request is allowed if it meets all requirements of one mode. The constrained modes need a
permission for the identity, and one for the request, such as `impersonate-on:user-info:list`. The
legacy mode needs only the verb `impersonate`, which applies to all requests.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/filters/impersonation/mode.go.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from pybernetes.machinery import names
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.service_accounts import account_of

from ..rules import checks
from .grants import ALL, Access

AUTHENTICATION: Final = "authentication.k8s.io"
NODE_PREFIX: Final = "system:node:"
NODES = "system:nodes"
MASTERS = "system:masters"
NODE_NAME: Final = "authentication.kubernetes.io/node-name"
"""The user extra key with the node name of a pod-bound token."""
WILDCARD_CHECK_MIN: Final = 4
"""From this many groups or extra values on, one wildcard check is tried before single ones."""

Extra = Sequence[tuple[str, Sequence[str]]]


@dataclass(frozen=True, slots=True)
class ImpersonatedUser:
    """The identity that a client requests to impersonate."""

    name: str
    uid: str = ""
    groups: Sequence[str] = ()
    extra: Extra = ()

    @property
    def is_name_only(self) -> bool:
        """Whether only the username is set, without UID, groups or extra."""
        return not (self.uid or self.groups or self.extra)


@dataclass(frozen=True, slots=True)
class Requirement:
    """Permissions that are all required, unless the wildcard permission `instead` is held."""

    accesses: Sequence[Access]
    instead: Access | None = None
    refusal: str = ""
    """If set, the request is always denied with this reason, reported for the first access."""


@dataclass(frozen=True, slots=True)
class Mode:
    """One impersonation mode and the permissions that it requires."""

    constraint: str
    """The impersonationConstraint in the audit log; empty for legacy impersonation."""
    needs: Sequence[Requirement]
    groups: Sequence[str]
    """The requested groups, or else those implied by the username."""


def modes(
    requester: str, requester_extra: Extra, requested: ImpersonatedUser, access: Access
) -> Iterator[Mode]:
    """Yield the impersonation modes that could allow a request, in the order to try them.

    `requester` is the authenticated user, who wants to perform `access` as the user `requested`.
    """
    node = node_of(requested.name)
    account = account_of(requested.name)
    if requested.is_name_only and node:
        # The requester's token must name exactly this node. The values may be a tuple or a list.
        is_own_node = dict(requester_extra).get(NODE_NAME) in ((node,), [node])
        if account_of(requester) and is_own_node:
            yield _constrained_mode("associated-node", requested, access, node_name=ALL)
        yield _constrained_mode("arbitrary-node", requested, access, node_name=node)
    if requested.is_name_only and account:
        yield _constrained_mode("serviceaccount", requested, access)
    if not node and not account:
        yield _constrained_mode("user-info", requested, access)
    yield Mode(
        constraint="",
        needs=list(_identity_requirements("impersonate", requested, is_constrained=False)),
        groups=_effective_groups(requested, is_constrained=False),
    )


def node_of(user: str) -> str:
    """Return the node name of a `system:node:` user, or "" for other users."""
    name = user.removeprefix(NODE_PREFIX)
    is_node = user.startswith(NODE_PREFIX) and not list(names.dns1123_subdomain_errors(name))
    return name if is_node else ""


def _constrained_mode(
    kind: str, requested: ImpersonatedUser, access: Access, node_name: str = ""
) -> Mode:
    """Return the constrained mode of a `kind` of identity, such as `user-info`.

    To impersonate a node, the requester needs permission for the resource name `node_name`.
    """
    verb = f"impersonate:{kind}"
    request_access = replace(access, verb=f"impersonate-on:{kind}:{access.verb}")
    needs = [
        Requirement([request_access]),
        *_identity_requirements(verb, requested, is_constrained=True, node=node_name),
    ]
    return Mode(verb, needs, _effective_groups(requested, is_constrained=True))


def _effective_groups(requested: ImpersonatedUser, *, is_constrained: bool) -> Sequence[str]:
    if requested.groups:
        return requested.groups
    if account := account_of(requested.name):
        namespace, _ = account
        return "system:serviceaccounts", f"system:serviceaccounts:{namespace}"
    return (NODES,) if is_constrained and node_of(requested.name) else ()


def _identity_requirements(
    verb: str, requested: ImpersonatedUser, *, is_constrained: bool, node: str = ""
) -> Iterator[Requirement]:
    """Yield the permissions required for the requested name, UID, groups and extra."""
    group = AUTHENTICATION if is_constrained else ""
    account = account_of(requested.name)
    if node:
        yield Requirement([Access(verb=verb, group=group, resource="nodes", name=node)])
    elif account:
        namespace, name = account
        access = Access(
            verb=verb, group=group, resource="serviceaccounts", namespace=namespace, name=name
        )
        yield Requirement([access])
    else:
        yield Requirement([Access(verb=verb, group=group, resource="users", name=requested.name)])
    if requested.uid:
        yield Requirement(
            [Access(verb=verb, group=AUTHENTICATION, resource="uids", name=requested.uid)]
        )
    if requested.groups:
        yield _groups_requirement(verb, requested.groups, is_constrained=is_constrained)
    if requested.extra:
        yield _extra_requirement(verb, requested.extra, is_constrained=is_constrained)


def _groups_requirement(verb: str, groups: Sequence[str], *, is_constrained: bool) -> Requirement:
    template = Access(verb=verb, group=AUTHENTICATION if is_constrained else "", resource="groups")
    if is_constrained and "" in groups:
        return Requirement(
            [template], refusal="impersonating the empty string group is not allowed"
        )
    if is_constrained and MASTERS in groups:
        reason = "impersonating the system:masters group is not allowed"
        return Requirement([replace(template, name=MASTERS)], refusal=reason)
    has_many = len(groups) >= WILDCARD_CHECK_MIN
    wildcard = replace(template, name=ALL) if is_constrained and has_many else None
    return Requirement([replace(template, name=name) for name in groups], instead=wildcard)


def _extra_requirement(verb: str, extra: Extra, *, is_constrained: bool) -> Requirement:
    template = Access(verb=verb, group=AUTHENTICATION, resource="userextras")
    if is_constrained and (reason := next(_extra_errors(extra), "")):
        return Requirement([template], refusal=reason)
    accesses = [
        replace(template, subresource=key, name=value) for key, values in extra for value in values
    ]
    has_many = len(extra) >= WILDCARD_CHECK_MIN or len(accesses) >= WILDCARD_CHECK_MIN
    wildcard = replace(template, subresource=ALL, name=ALL) if is_constrained and has_many else None
    return Requirement(accesses, instead=wildcard)


def _extra_errors(extra: Extra) -> Iterator[str]:
    for key, values in extra:
        if not key:
            yield "impersonating the empty string key in extra is not allowed"
        for cause in checks.domain_path("extra.key", key):
            message = f"{cause.field}: {cause.message}"
            yield f"impersonating an invalid key in extra is not allowed: {message}"
        if key != key.lower():
            yield f'impersonating a non-lowercase key in extra is not allowed: "{key}"'
        if not values:
            yield "impersonating empty values in extra is not allowed"
        if "" in values:
            yield "impersonating the empty string value in extra is not allowed"
