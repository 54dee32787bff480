"""The default FlowSchemas and PriorityLevelConfigurations, and how they are maintained.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/apis/flowcontrol/bootstrap/default.go and
pkg/registry/flowcontrol/ensurer.
"""

from collections.abc import Sequence
from typing import Any, Final

from pybernetes.machinery.resource import Json

from .. import trees

AUTO_UPDATE: Final = "apf.kubernetes.io/autoupdate-spec"
MANDATORY: Final = frozenset({"exempt", "catch-all"})
"""The mandatory objects, whose spec is always reset to the default."""

_ALL_USER_GROUPS = ("system:unauthenticated", "system:authenticated")
_CONTROLLER = "system:kube-controller-manager"
_SCHEDULER = "system:kube-scheduler"


def _groups(*names: str) -> list[Json]:
    return [{"kind": "Group", "group": {"name": name}} for name in names]


def _users(*names: str) -> list[Json]:
    return [{"kind": "User", "user": {"name": name}} for name in names]


_SYSTEM_ACCOUNTS: Final = [
    {"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "kube-system"}}
]


def _resources(
    verbs: Sequence[str], group: str, resources: Sequence[str], *, cluster: bool = True
) -> Json:
    return {
        "verbs": list(verbs),
        "apiGroups": [group],
        "resources": list(resources),
        "namespaces": ["*"],
        **({"clusterScope": True} if cluster else {}),
    }


_ANYTHING: Final[Json] = {
    "resourceRules": [_resources("*", "*", "*")],
    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
}
_LEASES: Final = "coordination.k8s.io"


def _schema(
    name: str, level: str, precedence: int, by: str, subjects: Sequence[Json], rules: Json
) -> Json:
    distinguisher = {"distinguisherMethod": {"type": by}} if by else {}
    return {
        "metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}},
        "spec": {
            "priorityLevelConfiguration": {"name": level},
            "matchingPrecedence": precedence,
            **distinguisher,
            "rules": [{"subjects": list(subjects), **rules}],
        },
    }


SCHEMAS: Final = (
    _schema("exempt", "exempt", 1, "", _groups("system:masters"), _ANYTHING),
    _schema(
        "probes",
        "exempt",
        2,
        "",
        _groups(*_ALL_USER_GROUPS),
        {
            "nonResourceRules": [
                {"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}
            ]
        },
    ),
    _schema(
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        [*_users(_CONTROLLER, _SCHEDULER), *_SYSTEM_ACCOUNTS],
        {
            "resourceRules": [
                _resources(("get", "create", "update"), _LEASES, ("leases",), cluster=False)
            ]
        },
    ),
    _schema(
        "system-node-high",
        "node-high",
        400,
        "ByUser",
        _groups("system:nodes"),
        {
            "resourceRules": [
                _resources("*", "", ("nodes", "nodes/status")),
                _resources("*", _LEASES, ("leases",), cluster=False),
            ]
        },
    ),
    _schema("system-nodes", "system", 500, "ByUser", _groups("system:nodes"), _ANYTHING),
    _schema(
        "kube-controller-manager",
        "workload-high",
        800,
        "ByNamespace",
        _users(_CONTROLLER),
        _ANYTHING,
    ),
    _schema("kube-scheduler", "workload-high", 800, "ByNamespace", _users(_SCHEDULER), _ANYTHING),
    _schema(
        "kube-system-service-accounts",
        "workload-high",
        900,
        "ByNamespace",
        _SYSTEM_ACCOUNTS,
        _ANYTHING,
    ),
    _schema(
        "service-accounts",
        "workload-low",
        9000,
        "ByUser",
        _groups("system:serviceaccounts"),
        _ANYTHING,
    ),
    _schema(
        "global-default", "global-default", 9900, "ByUser", _groups(*_ALL_USER_GROUPS), _ANYTHING
    ),
    _schema("catch-all", "catch-all", 10000, "ByUser", _groups(*_ALL_USER_GROUPS), _ANYTHING),
)


def _level(name: str, spec: Json) -> Json:
    return {"metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}}, "spec": spec}


def _limited(name: str, shares: int, lendable: int, queues: int = 0, hand_size: int = 0) -> Json:
    response: Json = {"type": "Reject"}
    if queues:
        queuing = {"queues": queues, "handSize": hand_size, "queueLengthLimit": 50}
        response = {"type": "Queue", "queuing": queuing}
    limited = {
        "nominalConcurrencyShares": shares,
        "lendablePercent": lendable,
        "limitResponse": response,
    }
    return _level(name, {"type": "Limited", "limited": limited})


LEVELS: Final = (
    _level(
        "exempt",
        {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}},
    ),
    _limited("catch-all", 5, 0),
    _limited("system", 30, 33, 64, 6),
    _limited("node-high", 40, 25, 64, 6),
    _limited("leader-election", 10, 0, 16, 4),
    _limited("workload-high", 40, 50, 128, 6),
    _limited("workload-low", 100, 90, 128, 6),
    _limited("global-default", 20, 50, 128, 6),
)


def plain(read_only: int, mutating: int) -> tuple[Sequence[Json], Sequence[Json]]:
    """Return FlowSchemas and levels that only limit read-only and mutating requests in flight.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/server/filters/maxinflight.go.
    """
    all_users = _groups(*_ALL_USER_GROUPS)
    read_rules: Json = {
        "resourceRules": [_resources(("get", "list", "watch"), "*", "*")],
        "nonResourceRules": [{"verbs": ["get", "head"], "nonResourceURLs": ["*"]}],
    }
    schemas = (
        SCHEMAS[0],
        _schema("read-only", "read-only", 2, "", all_users, read_rules),
        _schema("catch-all", "catch-all", 3, "", all_users, _ANYTHING),
    )
    levels = [LEVELS[0]]
    for name, shares in (("read-only", read_only), ("catch-all", mutating)):
        level = _limited(name, shares, 0)
        level["spec"]["limited"]["borrowingLimitPercent"] = 0
        levels.append(level)
    return schemas, levels


def reconciled(current: Json, default: Json) -> Json | None:
    """Reconcile a stored object with its default. Return None if it is up to date.

    A suggested object that a user has edited is left alone, unless its autoupdate annotation is
    true.
    """
    metadata = trees.members(current, "metadata")
    annotation = trees.annotations_of(current).get(AUTO_UPDATE, "")
    if trees.name_of(default) in MANDATORY:
        auto_updates = True
    elif annotation in ("true", "false"):
        auto_updates = annotation == "true"
    else:
        auto_updates = trees.count(metadata, "generation") <= 1
    desired = "true" if auto_updates else "false"
    wanted = trees.without(default["spec"], "exempt")  # users may set these shares
    is_changed = auto_updates and not _contains(current.get("spec"), wanted)
    if annotation == desired and not is_changed:
        return None
    annotations = {**trees.annotations_of(current), AUTO_UPDATE: desired}
    spec = default["spec"] if is_changed else current.get("spec")
    return {**current, "metadata": {**metadata, "annotations": annotations}, "spec": spec}


def _contains(actual: Any, desired: Any) -> bool:
    """Return whether the stored value contains the wanted one; defaults may have been added."""
    if isinstance(desired, dict):
        return isinstance(actual, dict) and all(
            _contains(actual.get(key), value) for key, value in desired.items()
        )
    if isinstance(desired, list):
        return (
            isinstance(actual, list)
            and len(actual) == len(desired)
            and all(map(_contains, actual, desired))
        )
    return bool(actual == desired) or (not desired and actual is None)
