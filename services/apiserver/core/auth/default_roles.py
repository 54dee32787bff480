"""The default RBAC roles and bindings (bootstrap policy), and their reconciliation at startup.

A role is written as a line with its name, then one line per rule: verbs, API groups (`core` is the
empty group), resources and optional resourceNames; or verbs and URLs. `read` stands for get, list
and watch; `write` for all mutating verbs. A more deeply indented line continues the previous one.
After a role's name, `> x` labels the role `aggregate-to-x`, and `< x` makes it aggregate the roles
with that label. For example:

    pod-reader > view
      read core pods,pods/log
      get /healthz

The name of a namespaced Role is written as `namespace/name`.

Source: Kubernetes plugin/pkg/auth/authorizer/rbac/bootstrappolicy and
staging/src/k8s.io/component-helpers/auth/rbac/reconciliation.
"""

from collections.abc import Iterator, Mapping
from typing import Final

from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from . import escalation, grants
from .grants import Grant

GROUP: Final = "rbac.authorization.k8s.io"
AUTOUPDATE: Final = "rbac.authorization.kubernetes.io/autoupdate"
_LABELS: Final = {"kubernetes.io/bootstrapping": "rbac-defaults"}
_AGGREGATE_TO: Final = f"{GROUP}/aggregate-to-"
_READ: Final = ("get", "list", "watch")
_WRITE: Final = ("create", "delete", "deletecollection", "patch", "update")
_AGGREGATED: Final = ("view", "edit", "admin")
"""The aggregated user-facing roles; each aggregates into the next."""
_SYSTEM_NAMESPACE: Final = "kube-system"
_CONTROLLER_PREFIX: Final = "system:controller:"

# The subjects that each ClusterRole is bound to.
_USERS_BY_ROLE: Final = {
    # The proxies of machines that have joined the cluster do not get this first role.
    "system:pybernetes-gateway": ("system:kube-proxy",),
    "system:auth-delegator": ("system:kube-proxy",),  # Differs: its metrics need authorization
    "system:kube-controller-manager": ("system:kube-controller-manager",),
    "system:kube-scheduler": ("system:kube-scheduler",),
    "system:node-proxier": ("system:kube-proxy",),
    "system:volume-scheduler": ("system:kube-scheduler",),
}
_GROUPS_BY_ROLE: Final = {
    "cluster-admin": ("system:masters",),
    "system:basic-user": ("system:authenticated",),
    "system:cluster-trust-bundle-discovery": ("system:serviceaccounts",),
    "system:discovery": ("system:authenticated",),
    "system:monitoring": ("system:monitoring",),
    "system:public-info-viewer": ("system:authenticated", "system:unauthenticated"),
    "system:service-account-issuer-discovery": ("system:serviceaccounts",),
}
_ACCOUNTS_BY_ROLE: Final = {"system:kube-dns": ("kube-dns",)}
_NODE_ROLE: Final = "system:node"
"""This role is bound without subjects: the Node authorizer grants access based on a node's pods."""
_AUTHENTICATION_READER_ROLE: Final = "extension-apiserver-authentication-reader"
_LEADER_LOCKING_PREFIX: Final = "system::leader-locking-"


@dataclass(frozen=True, slots=True)
class DefaultObject:
    """A default RBAC role or binding."""

    plural: str
    tree: Json


def default_objects(release: Release = DEFAULT) -> Iterator[DefaultObject]:
    """Yield every default object of a release, roles before their bindings."""
    from .cluster_roles import CLUSTER_ROLES, GATED_CLUSTER_ROLES
    from .controller_roles import CONTROLLER_ROLES, GATED_CONTROLLER_ROLES, NAMESPACED_ROLES

    cluster_roles = _parse_gated_roles(release, CLUSTER_ROLES, GATED_CLUSTER_ROLES)
    controller_roles = _parse_gated_roles(
        release, CONTROLLER_ROLES, GATED_CONTROLLER_ROLES
    ).values()
    namespaced_roles = list(roles_of(NAMESPACED_ROLES))
    for role in (*controller_roles, *namespaced_roles):
        _allow_patch(role)
    roles = [*cluster_roles.values(), *controller_roles]
    _fill_aggregated_rules(roles)
    for role in roles:
        yield DefaultObject("clusterroles", role)
    for role in namespaced_roles:
        yield DefaultObject("roles", role)
    bound_roles = {*_USERS_BY_ROLE, *_GROUPS_BY_ROLE, *_ACCOUNTS_BY_ROLE, _NODE_ROLE}
    for name in sorted(bound_roles & cluster_roles.keys()):
        subjects = [
            *(_subject("User", user) for user in _USERS_BY_ROLE.get(name, ())),
            *(_subject("Group", group) for group in _GROUPS_BY_ROLE.get(name, ())),
            *(_account_subject(account_name) for account_name in _ACCOUNTS_BY_ROLE.get(name, ())),
        ]
        yield DefaultObject("clusterrolebindings", _binding("ClusterRole", name, subjects))
    for role in controller_roles:
        name = trees.name_of(role)
        account = _account_subject(name.removeprefix(_CONTROLLER_PREFIX))
        yield DefaultObject("clusterrolebindings", _binding("ClusterRole", name, [account]))
    for role in namespaced_roles:
        yield DefaultObject(
            "rolebindings", _namespaced_binding(trees.name_of(role), trees.namespace_of(role))
        )


def node_rules(release: Release = DEFAULT) -> list[Json]:
    """Return the rules of the system:node role, which apply to all nodes."""
    from .cluster_roles import CLUSTER_ROLES, GATED_CLUSTER_ROLES

    roles = _parse_gated_roles(release, CLUSTER_ROLES, GATED_CLUSTER_ROLES)
    rules: list[Json] = roles[_NODE_ROLE]["rules"]
    return rules


def roles_of(text: str) -> Iterator[Json]:
    """Parse roles from the text format described above."""
    role: Json = {}
    for line in text.replace("\n      ", "").splitlines():  # with continuation lines joined
        if line.startswith("  "):
            role["rules"].append(_parse_rule(line.split()))
        elif line:
            if role:
                yield role
            role = _parse_role_header(line)
    yield role


def reconciled(stored: Json, desired: Json) -> Json | None:
    """Reconcile a default object, keeping user additions. Return None if it is up to date.

    None is also returned if the object's autoupdate annotation is "false". A binding's roleRef is
    immutable, so if that differs, `desired` itself is returned. It has no uid, which tells the
    caller to replace the stored object instead of updating it.
    """
    stored_metadata = stored["metadata"]
    desired_metadata = desired["metadata"]
    if (stored_metadata.get("annotations") or {}).get(AUTOUPDATE) == "false":
        return None
    merged_metadata = {
        key: {**desired_metadata[key], **(stored_metadata.get(key) or {})}
        for key in ("annotations", "labels")
    }
    new = {**stored, "metadata": {**stored_metadata, **merged_metadata}}
    if "roleRef" not in desired:  # a role, not a binding
        _reconcile_rules(new, desired)
    elif stored["roleRef"] != desired["roleRef"]:
        return desired
    else:
        existing = stored.get("subjects") or []
        missing = [subject for subject in desired.get("subjects", ()) if subject not in existing]
        if missing:
            new["subjects"] = [*existing, *missing]
    return new if new != stored else None


def _parse_gated_roles(release: Release, text: str, gated: Mapping[str, str]) -> dict[str, Json]:
    """Parse the ClusterRoles in `text`, and return them by name.

    `gated` maps a feature gate to more roles and rules, which are added unless the release disables
    that gate.
    """
    roles = {trees.name_of(role): role for role in roles_of(text)}
    for gate, additions in gated.items():
        if release.disables(gate):
            continue
        for role in roles_of(additions):
            name = trees.name_of(role)
            if name in roles:
                roles[name]["rules"] += role["rules"]
            else:
                roles[name] = role
    return roles


def _allow_patch(role: Json) -> None:
    """Add `patch` to a role's rules with `update`.

    Differs: our controllers patch where those of Kubernetes update.
    """
    for rule in role["rules"]:
        if "update" in rule["verbs"] and "patch" not in rule["verbs"]:
            rule["verbs"] = sorted([*rule["verbs"], "patch"])


def _fill_aggregated_rules(roles: list[Json]) -> None:
    """Fill in the rules of aggregated roles up front, as the aggregation controller would."""
    by_name = {trees.name_of(role): role for role in roles}
    for name in _AGGREGATED:
        role = by_name[name]
        selector = role["aggregationRule"]["clusterRoleSelectors"][0]["matchLabels"]
        for _, source_role in sorted(by_name.items()):
            if selector.items() <= source_role["metadata"]["labels"].items():
                role["rules"] += [
                    rule for rule in source_role["rules"] if rule not in role["rules"]
                ]


def _reconcile_rules(role: Json, desired: Json) -> None:
    """Add the rules and aggregation selectors that a role lacks, in place."""
    current = role.get("rules") or []
    required = [] if "aggregationRule" in desired else desired["rules"]
    if current != required and (missing := list(_missing_grants(current, required))):
        role["rules"] = [*current, *map(grants.rule, missing)]
    selectors = trees.list_at(role, "aggregationRule.clusterRoleSelectors")
    desired_selectors = trees.list_at(desired, "aggregationRule.clusterRoleSelectors")
    missing_selectors = [selector for selector in desired_selectors if selector not in selectors]
    if role.get("aggregationRule") is not None and not desired_selectors:
        del role["aggregationRule"]
    elif missing_selectors:
        role["aggregationRule"] = {"clusterRoleSelectors": [*selectors, *missing_selectors]}


def _missing_grants(current: list[Json], required: list[Json]) -> Iterator[Grant]:
    """Yield the permissions that the `required` rules grant and the `current` rules do not."""
    return escalation.uncovered(grants.of_rules(current), grants.of_rules(required))


def _parse_role_header(line: str) -> Json:
    """Return a role without rules for a line such as `edit < edit > admin`."""
    qualified_name, *marks = line.split()
    namespace, _, name = qualified_name.rpartition("/")
    metadata: Json = {
        "name": name,
        "labels": dict(_LABELS),
        "annotations": {AUTOUPDATE: "true"},
        **({"namespace": namespace} if namespace else {}),
    }
    role: Json = {"metadata": metadata, "rules": []}
    for mark, aggregated_role in zip(marks[::2], marks[1::2], strict=True):
        label = {_AGGREGATE_TO + aggregated_role: "true"}
        if mark == ">":
            metadata["labels"] |= label
        else:
            role["aggregationRule"] = {"clusterRoleSelectors": [{"matchLabels": label}]}
    return role


def _parse_rule(words: list[str]) -> Json:
    verbs: list[str] = []
    for verb in words[0].split(","):
        verbs += {"read": _READ, "write": _WRITE}.get(verb, (verb,))
    verbs.sort()
    if len(words) == 2:
        return {"nonResourceURLs": words[1].split(","), "verbs": verbs}
    groups, resources, *names = (word.split(",") for word in words[1:])
    return {
        "apiGroups": ["" if group == "core" else group for group in groups],
        "resources": resources,
        **({"resourceNames": names[0]} if names else {}),
        "verbs": verbs,
    }


def _namespaced_binding(role_name: str, namespace: str) -> Json:
    """Return the RoleBinding for a namespaced default Role."""
    name = role_name
    subjects = [_account_subject(role_name.removeprefix(_CONTROLLER_PREFIX))]
    if role_name == _AUTHENTICATION_READER_ROLE:
        name = f"system::{role_name}"
        users = ("system:kube-controller-manager", "system:kube-scheduler")
        subjects = [_subject("User", user) for user in users]
    elif role_name.startswith(_LEADER_LOCKING_PREFIX):
        component = role_name.removeprefix(_LEADER_LOCKING_PREFIX)
        subjects = [_subject("User", f"system:{component}"), _account_subject(component)]
        if component == "kube-controller-manager":
            subjects.append(_account_subject("leader-election-controller"))
    binding = _binding("Role", role_name, subjects)
    binding["metadata"] |= {"name": name, "namespace": namespace}
    return binding


def _binding(role_kind: str, role_name: str, subjects: list[Json]) -> Json:
    return {
        "metadata": {
            "name": role_name,
            "labels": dict(_LABELS),
            "annotations": {AUTOUPDATE: "true"},
        },
        "roleRef": {"apiGroup": GROUP, "kind": role_kind, "name": role_name},
        **({"subjects": subjects} if subjects else {}),
    }


def _subject(kind: str, name: str) -> Json:
    return {"apiGroup": GROUP, "kind": kind, "name": name}


def _account_subject(name: str) -> Json:
    return {"kind": "ServiceAccount", "name": name, "namespace": _SYSTEM_NAMESPACE}
