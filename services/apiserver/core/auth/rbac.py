"""RBAC bindings indexed by subject, so that a check costs a few lookups.

Source: Kubernetes pkg/registry/rbac/validation/rule.go, plugin/pkg/auth/authorizer/rbac.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import service_accounts

from .. import trees
from ..resource import Requester
from . import grants
from .grants import ALL, Access, Grant, PathGrant, Verdict, path_covers

ObjectKey = tuple[str, str]
"""Namespace and name; the namespace is empty for a ClusterRole or ClusterRoleBinding."""


@dataclass(frozen=True, slots=True)
class _Subject:
    is_group: bool
    name: str
    """The username or group name, as it appears in requests."""
    display_name: str


@dataclass(frozen=True, slots=True)
class _Binding:
    key: ObjectKey
    role: ObjectKey
    subjects: tuple[_Subject, ...]

    def reason(self, subject: _Subject) -> str:
        """Return the reason for an allow decision through this binding."""
        namespace, name = self.key
        binding = (
            f'RoleBinding "{name}/{namespace}"' if namespace else f'ClusterRoleBinding "{name}"'
        )
        kind = "Role" if self.role[0] else "ClusterRole"
        return f'RBAC: allowed by {binding} of {kind} "{self.role[1]}" to {subject.display_name}'


_Rule = tuple[frozenset[str], frozenset[str], Verdict]
"""Verbs, resourceNames (empty matches any name), and the resulting decision."""


@dataclass(slots=True)
class _SubjectRules:
    """One subject's bindings and indexed rules, in one namespace or cluster-wide."""

    bindings: dict[ObjectKey, tuple[_Binding, _Subject]] = field(default_factory=dict)
    rules: dict[str, dict[str, list[_Rule]]] | None = None
    """The rule index by API group and resource; None if it must be rebuilt."""
    paths: list[tuple[str, frozenset[str], Verdict]] = field(default_factory=list)


_RulesBySubject = dict[str, dict[str, _SubjectRules]]
"""Rules indexed by subject name, then by namespace; "" is cluster-wide."""


class Policy:
    """Every role and binding of a cluster."""

    def __init__(self) -> None:
        self._roles: dict[ObjectKey, tuple[Grant, ...]] = {}
        self._bindings: dict[ObjectKey, _Binding] = {}
        self._bound: dict[ObjectKey, set[ObjectKey]] = {}
        """The bindings of each role."""
        self._users: _RulesBySubject = {}
        self._groups: _RulesBySubject = {}

    def set_role(self, key: ObjectKey, role: Json | None) -> None:
        """Add or update a role, or remove it if `role` is None."""
        if role is None:
            self._roles.pop(key, None)
        else:
            self._roles[key] = tuple(grants.of_rules(role.get("rules") or ()))
        for binding in self._bound.get(key, ()):
            for holder in self._holders(self._bindings[binding]):
                holder.rules = None

    def set_binding(self, key: ObjectKey, binding: Json | None) -> None:
        """Add or update a binding, or remove it if `binding` is None."""
        old = self._bindings.pop(key, None)
        if old is not None:
            self._bound[old.role].discard(key)
            if not self._bound[old.role]:
                del self._bound[old.role]
            for holder in self._holders(old):
                holder.bindings.pop(key, None)
                holder.rules = None
            self._drop_unbound(old)
        if binding is None:
            return
        new = self._bindings[key] = _binding(key, binding)
        self._bound.setdefault(new.role, set()).add(key)
        for subject in reversed(new.subjects):  # of subjects with the same identity, the first wins
            holder = self._named(subject).setdefault(key[0], _SubjectRules())
            holder.bindings[key] = (new, subject)
            holder.rules = None

    def authorize(self, user: Requester, access: Access) -> Verdict | None:
        """Return the allow decision for an access, or None if no role grants it."""
        namespace = access.namespace
        for holders in self._of(user):
            holder = holders.get("")
            if holder is not None and (verdict := self._match(holder, access)) is not None:
                return verdict
            if namespace:
                holder = holders.get(namespace)
                if holder is not None and (verdict := self._match(holder, access)) is not None:
                    return verdict
        return None

    def grants(self, user: Requester, namespace: str) -> Iterator[Grant]:
        """Yield a user's grants in a namespace, or only the cluster-wide ones for ""."""
        for binding in self._bindings_of(user, namespace):
            yield from self._roles.get(binding.role, ())

    def grants_of(self, role: ObjectKey) -> tuple[Grant, ...] | None:
        """Return a role's grants, or None if the role does not exist."""
        return self._roles.get(role)

    def faults(self, user: Requester, namespace: str) -> list[str]:
        """Return an error for each missing role that the user is bound to."""
        messages = [
            f"{'role' if binding.role[0] else 'clusterrole'}.rbac.authorization.k8s.io "
            f'"{binding.role[1]}" not found'
            for binding in self._bindings_of(user, namespace)
            if binding.role not in self._roles
        ]
        return list(dict.fromkeys(messages))

    def _bindings_of(self, user: Requester, namespace: str) -> Iterator[_Binding]:
        subject_bindings = list(self._of(user))
        seen: set[ObjectKey] = set()
        for scope in ("", namespace) if namespace else ("",):
            for holders in subject_bindings:
                holder = holders.get(scope)
                for key, (binding, _) in holder.bindings.items() if holder else ():
                    if key not in seen:
                        seen.add(key)
                        yield binding

    def _of(self, user: Requester) -> Iterator[Mapping[str, _SubjectRules]]:
        if (holders := self._users.get(user.name)) is not None:
            yield holders
        groups = self._groups
        for group in user.groups:
            if (holders := groups.get(group)) is not None:
                yield holders

    def _match(self, holder: _SubjectRules, access: Access) -> Verdict | None:
        rules = holder.rules if holder.rules is not None else self._build_index(holder)
        verb = access.verb
        if access.path:
            for path, verbs, verdict in holder.paths:
                if (verb in verbs or ALL in verbs) and path_covers(path, access.path):
                    return verdict
            return None
        resources: tuple[str, ...] = (access.resource, ALL)
        if sub := access.subresource:
            resources = (f"{access.resource}/{sub}", ALL, f"*/{sub}")
        for group in (access.group, ALL):
            by_resource = rules.get(group)
            if by_resource is None:
                continue
            for resource in resources:
                for verbs, names, verdict in by_resource.get(resource, ()):
                    if (verb in verbs or ALL in verbs) and (not names or access.name in names):
                        return verdict
        return None

    def _build_index(self, holder: _SubjectRules) -> dict[str, dict[str, list[_Rule]]]:
        rules: dict[str, dict[str, list[_Rule]]] = {}
        holder.paths.clear()
        for binding, subject in holder.bindings.values():
            verdict = Verdict(True, binding.reason(subject))
            for grant in self._roles.get(binding.role, ()):
                verbs = frozenset(grant.verbs)
                if isinstance(grant, PathGrant):
                    holder.paths += ((path, verbs, verdict) for path in grant.paths)
                    continue
                rule = (verbs, frozenset(grant.names), verdict)
                for group in grant.groups:
                    by_resource = rules.setdefault(group, {})
                    for resource in grant.resources:
                        by_resource.setdefault(resource, []).append(rule)
        holder.rules = rules
        return rules

    def _named(self, subject: _Subject) -> dict[str, _SubjectRules]:
        by_name = self._groups if subject.is_group else self._users
        return by_name.setdefault(subject.name, {})

    def _holders(self, binding: _Binding) -> Iterator[_SubjectRules]:
        for subject in binding.subjects:
            yield self._named(subject)[binding.key[0]]

    def _drop_unbound(self, binding: _Binding) -> None:
        """Drop subjects that have no bindings left."""
        for subject in binding.subjects:
            by_name = self._groups if subject.is_group else self._users
            holders = by_name.get(subject.name, {})
            holder = holders.get(binding.key[0])
            if holder is not None and not holder.bindings:
                del holders[binding.key[0]]
            if not holders:
                by_name.pop(subject.name, None)


def _binding(key: ObjectKey, binding: Json) -> _Binding:
    namespace = key[0]
    reference = trees.members(binding, "roleRef")
    role_namespace = namespace if reference.get("kind") == "Role" else ""
    subjects = {
        subject: None
        for each in trees.items(binding, "subjects")
        if (subject := _subject(each, namespace)) is not None
    }
    return _Binding(key, (role_namespace, reference.get("name", "")), tuple(subjects))


def _subject(subject: Json, namespace: str) -> _Subject | None:
    kind = subject.get("kind")
    name = subject.get("name", "")
    if kind == "ServiceAccount":
        account_ns = subject.get("namespace") or namespace
        display_name = f'ServiceAccount "{name}/{account_ns}"'
        return (
            _Subject(False, service_accounts.user_of(account_ns, name), display_name)
            if account_ns
            else None
        )
    if kind in ("User", "Group"):
        return _Subject(kind == "Group", name, f'{kind} "{name}"')
    return None
