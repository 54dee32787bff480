"""RBAC bindings indexed by subject, so that a check costs a few lookups.

Each user and group has a `_SubjectRules` for every namespace in which it is bound, and one for the
whole cluster. That holds an index of the granted rules by API group and resource. A change of a
role or binding only discards the affected indexes, and the next check rebuilds them.

Source: Kubernetes pkg/registry/rbac/validation/rule.go, plugin/pkg/auth/authorizer/rbac.
"""

from collections.abc import Iterator, Mapping
from dataclasses import field

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import service_accounts

from .. import trees
from ..resource import Requester
from .grants import ALL, Access, Grant, PathGrant, Verdict, path_covers
from .grants import of_rules as grants_of_rules
from .renamed_roles import CURRENT_NAMES, FORMER_NAMES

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

    @property
    def namespace(self) -> str:
        """The binding's namespace; empty for a ClusterRoleBinding."""
        namespace, _ = self.key
        return namespace

    def reason(self, subject: _Subject) -> str:
        """Return the reason for an allow decision through this binding."""
        namespace, name = self.key
        binding = (
            f'RoleBinding "{name}/{namespace}"' if namespace else f'ClusterRoleBinding "{name}"'
        )
        role_namespace, role_name = self.role
        kind = "Role" if role_namespace else "ClusterRole"
        return f'RBAC: allowed by {binding} of {kind} "{role_name}" to {subject.display_name}'


_ResourceRule = tuple[frozenset[str], frozenset[str], Verdict]
"""Verbs, resourceNames (empty matches any name), and the resulting decision."""
_RuleIndex = dict[str, dict[str, list[_ResourceRule]]]
"""Rules by API group, then by resource."""
_CLUSTER_WIDE = ""
"""The namespace under which the rules of ClusterRoleBindings are kept."""


@dataclass(slots=True)
class _SubjectRules:
    """One subject's bindings and indexed rules, in one namespace or cluster-wide."""

    bindings: dict[ObjectKey, tuple[_Binding, _Subject]] = field(default_factory=dict)
    index: _RuleIndex | None = None
    """None if it must be rebuilt."""
    paths: list[tuple[str, frozenset[str], Verdict]] = field(default_factory=list)
    """The non-resource URLs, each with its verbs and decision; rebuilt with `index`."""


_RulesBySubject = dict[str, dict[str, _SubjectRules]]
"""Rules indexed by subject name, then by namespace."""


class Policy:
    """Every role and binding of a cluster."""

    def __init__(self) -> None:
        self._roles: dict[ObjectKey, tuple[Grant, ...]] = {}
        self._bindings: dict[ObjectKey, _Binding] = {}
        self._bindings_by_role: dict[ObjectKey, set[ObjectKey]] = {}
        """The bindings of each role."""
        self._rules_by_user: _RulesBySubject = {}
        self._rules_by_group: _RulesBySubject = {}

    def set_role(self, key: ObjectKey, role: Json | None) -> None:
        """Add or update a role, or remove it if `role` is None."""
        if role is None:
            self._roles.pop(key, None)
        else:
            self._roles[key] = tuple(grants_of_rules(role.get("rules") or ()))
        self._discard_indexes_of(key)
        namespace, name = key
        if not namespace and name in FORMER_NAMES:
            self._discard_indexes_of(("", FORMER_NAMES[name]))

    def set_binding(self, key: ObjectKey, binding: Json | None) -> None:
        """Add or update a binding, or remove it if `binding` is None."""
        old = self._bindings.pop(key, None)
        if old is not None:
            self._bindings_by_role[old.role].discard(key)
            if not self._bindings_by_role[old.role]:
                del self._bindings_by_role[old.role]
            for subject_rules in self._rules_affected_by(old):
                subject_rules.bindings.pop(key, None)
                subject_rules.index = None
            self._drop_unbound(old)
        if binding is None:
            return
        new = self._bindings[key] = _parse_binding(key, binding)
        self._bindings_by_role.setdefault(new.role, set()).add(key)
        # A ServiceAccount may also be listed as a User. Going backwards lets the first entry win.
        for subject in reversed(new.subjects):
            subject_rules = self._ensure_subject(subject).setdefault(new.namespace, _SubjectRules())
            subject_rules.bindings[key] = (new, subject)
            subject_rules.index = None

    def authorize(self, user: Requester, access: Access) -> Verdict | None:
        """Return the allow decision for an access, or None if no role grants it."""
        namespace = access.namespace
        for by_namespace in self._rules_of_user(user):
            cluster_rules = by_namespace.get(_CLUSTER_WIDE)
            if cluster_rules is not None:
                verdict = self._match(cluster_rules, access)
                if verdict is not None:
                    return verdict
            namespace_rules = by_namespace.get(namespace) if namespace else None
            if namespace_rules is not None:
                verdict = self._match(namespace_rules, access)
                if verdict is not None:
                    return verdict
        return None

    def grants(self, user: Requester, namespace: str) -> Iterator[Grant]:
        """Yield a user's grants in a namespace, or only the cluster-wide ones for ""."""
        for binding in self._bindings_of(user, namespace):
            yield from self.grants_of(binding.role) or ()

    def grants_of(self, role: ObjectKey) -> tuple[Grant, ...] | None:
        """Return the grants of a binding to a role, or None if the role does not exist."""
        namespace, name = role
        if not namespace and name in CURRENT_NAMES and role not in self._roles:
            role = ("", CURRENT_NAMES[name])
        return self._roles.get(role)

    def faults(self, user: Requester, namespace: str) -> list[str]:
        """Return an error for each missing role that the user is bound to."""
        messages = []
        for binding in self._bindings_of(user, namespace):
            if self.grants_of(binding.role) is None:
                role_namespace, role_name = binding.role
                kind = "role" if role_namespace else "clusterrole"
                messages.append(f'{kind}.rbac.authorization.k8s.io "{role_name}" not found')
        return list(dict.fromkeys(messages))

    def _bindings_of(self, user: Requester, namespace: str) -> Iterator[_Binding]:
        """Yield each binding of a user or its groups once, the ClusterRoleBindings first."""
        rules_of_subjects = list(self._rules_of_user(user))
        seen: set[ObjectKey] = set()
        scopes = (_CLUSTER_WIDE, namespace) if namespace else (_CLUSTER_WIDE,)
        for scope in scopes:
            for by_namespace in rules_of_subjects:
                subject_rules = by_namespace.get(scope)
                if subject_rules is None:
                    continue
                for key, (binding, _) in subject_rules.bindings.items():
                    if key not in seen:
                        seen.add(key)
                        yield binding

    def _rules_of_user(self, user: Requester) -> Iterator[Mapping[str, _SubjectRules]]:
        """Yield the rules by namespace of a user, and then of each of its groups."""
        if (by_namespace := self._rules_by_user.get(user.name)) is not None:
            yield by_namespace
        rules_by_group = self._rules_by_group
        for group in user.groups:
            if (by_namespace := rules_by_group.get(group)) is not None:
                yield by_namespace

    def _match(self, subject_rules: _SubjectRules, access: Access) -> Verdict | None:
        """Return the decision of the first rule that allows an access; None if no rule does."""
        index = subject_rules.index
        if index is None:
            index = self._build_index(subject_rules)
        verb = access.verb
        if access.path:
            for path, verbs, verdict in subject_rules.paths:
                if (verb in verbs or ALL in verbs) and path_covers(path, access.path):
                    return verdict
            return None
        resources: tuple[str, ...] = (access.resource, ALL)
        if subresource := access.subresource:
            resources = (f"{access.resource}/{subresource}", ALL, f"*/{subresource}")
        for api_group in (access.group, ALL):
            by_resource = index.get(api_group)
            if by_resource is None:
                continue
            for resource in resources:
                for verbs, names, verdict in by_resource.get(resource, ()):
                    if (verb in verbs or ALL in verbs) and (not names or access.name in names):
                        return verdict
        return None

    def _build_index(self, subject_rules: _SubjectRules) -> _RuleIndex:
        """Rebuild a subject's `index` and `paths` from its bindings, and return the `index`."""
        index: _RuleIndex = {}
        subject_rules.paths.clear()
        for binding, subject in subject_rules.bindings.values():
            verdict = Verdict(allowed=True, reason=binding.reason(subject))
            for grant in self.grants_of(binding.role) or ():
                verbs = frozenset(grant.verbs)
                if isinstance(grant, PathGrant):
                    subject_rules.paths += ((path, verbs, verdict) for path in grant.paths)
                    continue
                rule = (verbs, frozenset(grant.names), verdict)
                for api_group in grant.groups:
                    by_resource = index.setdefault(api_group, {})
                    for resource in grant.resources:
                        by_resource.setdefault(resource, []).append(rule)
        subject_rules.index = index
        return index

    def _discard_indexes_of(self, role: ObjectKey) -> None:
        for binding_key in self._bindings_by_role.get(role, ()):
            for subject_rules in self._rules_affected_by(self._bindings[binding_key]):
                subject_rules.index = None

    def _ensure_subject(self, subject: _Subject) -> dict[str, _SubjectRules]:
        """Return a subject's rules by namespace, adding the subject if it is new."""
        by_name = self._rules_by_group if subject.is_group else self._rules_by_user
        return by_name.setdefault(subject.name, {})

    def _rules_affected_by(self, binding: _Binding) -> Iterator[_SubjectRules]:
        for subject in binding.subjects:
            yield self._ensure_subject(subject)[binding.namespace]

    def _drop_unbound(self, binding: _Binding) -> None:
        """Drop subjects that have no bindings left."""
        for subject in binding.subjects:
            by_name = self._rules_by_group if subject.is_group else self._rules_by_user
            by_namespace = by_name.get(subject.name, {})
            subject_rules = by_namespace.get(binding.namespace)
            if subject_rules is not None and not subject_rules.bindings:
                del by_namespace[binding.namespace]
            if not by_namespace:
                by_name.pop(subject.name, None)


def _parse_binding(key: ObjectKey, binding: Json) -> _Binding:
    namespace, _ = key
    reference = trees.dict_at(binding, "roleRef")
    role_namespace = namespace if reference.get("kind") == "Role" else ""
    parsed = (_parse_subject(subject, namespace) for subject in trees.list_at(binding, "subjects"))
    subjects = dict.fromkeys(subject for subject in parsed if subject is not None)
    return _Binding(key, (role_namespace, reference.get("name", "")), tuple(subjects))


def _parse_subject(subject: Json, namespace: str) -> _Subject | None:
    """Parse a subject of a binding in `namespace`; None if it cannot match any user."""
    kind = subject.get("kind")
    name = subject.get("name", "")
    if kind == "ServiceAccount":
        account_ns = subject.get("namespace") or namespace
        if not account_ns:
            return None
        return _Subject(
            is_group=False,
            name=service_accounts.user_of(account_ns, name),
            display_name=f'ServiceAccount "{name}/{account_ns}"',
        )
    if kind in ("User", "Group"):
        return _Subject(is_group=kind == "Group", name=name, display_name=f'{kind} "{name}"')
    return None
