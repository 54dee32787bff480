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
"""The names of the mandatory objects, whose spec is always reset to the default.

All other default objects are "suggested": users may change them.
"""

_ALL_USER_GROUPS = ("system:unauthenticated", "system:authenticated")
_CONTROLLER_MANAGER = "system:kube-controller-manager"
_SCHEDULER = "system:kube-scheduler"


def _groups(*names: str) -> list[Json]:
    return [{"kind": "Group", "group": {"name": name}} for name in names]


def _users(*names: str) -> list[Json]:
    return [{"kind": "User", "user": {"name": name}} for name in names]


_SYSTEM_ACCOUNTS: Final = [
    {"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "kube-system"}}
]


def _resource_rule(
    verbs: Sequence[str], group: str, resources: Sequence[str], *, cluster_scope: bool = True
) -> Json:
    return {
        "verbs": list(verbs),
        "apiGroups": [group],
        "resources": list(resources),
        "namespaces": ["*"],
        **({"clusterScope": True} if cluster_scope else {}),
    }


_ALL_REQUESTS: Final[Json] = {
    "resourceRules": [_resource_rule(["*"], "*", ["*"])],
    "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
}
_LEASE_GROUP: Final = "coordination.k8s.io"


def _flow_schema(
    name: str,
    *,
    level: str,
    precedence: int,
    subjects: Sequence[Json],
    distinguisher: str = "",
    rules: Json = _ALL_REQUESTS,
) -> Json:
    """Return a FlowSchema with one rule."""
    method = {"distinguisherMethod": {"type": distinguisher}} if distinguisher else {}
    return {
        "metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}},
        "spec": {
            "priorityLevelConfiguration": {"name": level},
            "matchingPrecedence": precedence,
            **method,
            "rules": [{"subjects": list(subjects), **rules}],
        },
    }


_EXEMPT_SCHEMA: Final = _flow_schema(
    "exempt", level="exempt", precedence=1, subjects=_groups("system:masters")
)
SCHEMAS: Final = (
    _EXEMPT_SCHEMA,
    _flow_schema(
        "probes",
        level="exempt",
        precedence=2,
        subjects=_groups(*_ALL_USER_GROUPS),
        rules={
            "nonResourceRules": [
                {"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}
            ]
        },
    ),
    _flow_schema(
        "system-leader-election",
        level="leader-election",
        precedence=100,
        distinguisher="ByUser",
        subjects=[*_users(_CONTROLLER_MANAGER, _SCHEDULER), *_SYSTEM_ACCOUNTS],
        rules={
            "resourceRules": [
                _resource_rule(
                    ["get", "create", "update"], _LEASE_GROUP, ["leases"], cluster_scope=False
                )
            ]
        },
    ),
    _flow_schema(
        "system-node-high",
        level="node-high",
        precedence=400,
        distinguisher="ByUser",
        subjects=_groups("system:nodes"),
        rules={
            "resourceRules": [
                _resource_rule(["*"], "", ["nodes", "nodes/status"]),
                _resource_rule(["*"], _LEASE_GROUP, ["leases"], cluster_scope=False),
            ]
        },
    ),
    _flow_schema(
        "system-nodes",
        level="system",
        precedence=500,
        distinguisher="ByUser",
        subjects=_groups("system:nodes"),
    ),
    _flow_schema(
        "kube-controller-manager",
        level="workload-high",
        precedence=800,
        distinguisher="ByNamespace",
        subjects=_users(_CONTROLLER_MANAGER),
    ),
    _flow_schema(
        "kube-scheduler",
        level="workload-high",
        precedence=800,
        distinguisher="ByNamespace",
        subjects=_users(_SCHEDULER),
    ),
    _flow_schema(
        "kube-system-service-accounts",
        level="workload-high",
        precedence=900,
        distinguisher="ByNamespace",
        subjects=_SYSTEM_ACCOUNTS,
    ),
    _flow_schema(
        "service-accounts",
        level="workload-low",
        precedence=9000,
        distinguisher="ByUser",
        subjects=_groups("system:serviceaccounts"),
    ),
    _flow_schema(
        "global-default",
        level="global-default",
        precedence=9900,
        distinguisher="ByUser",
        subjects=_groups(*_ALL_USER_GROUPS),
    ),
    _flow_schema(
        "catch-all",
        level="catch-all",
        precedence=10000,
        distinguisher="ByUser",
        subjects=_groups(*_ALL_USER_GROUPS),
    ),
)


def _level(name: str, spec: Json) -> Json:
    return {"metadata": {"name": name, "annotations": {AUTO_UPDATE: "true"}}, "spec": spec}


def _limited_level(
    name: str, *, shares: int, lendable_percent: int, queues: int = 0, hand_size: int = 0
) -> Json:
    """Return a Limited priority level. Without queues, it rejects excess requests."""
    response: Json = {"type": "Reject"}
    if queues:
        queuing = {"queues": queues, "handSize": hand_size, "queueLengthLimit": 50}
        response = {"type": "Queue", "queuing": queuing}
    limited = {
        "nominalConcurrencyShares": shares,
        "lendablePercent": lendable_percent,
        "limitResponse": response,
    }
    return _level(name, {"type": "Limited", "limited": limited})


_EXEMPT_LEVEL: Final = _level(
    "exempt", {"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}}
)
LEVELS: Final = (
    _EXEMPT_LEVEL,
    _limited_level("catch-all", shares=5, lendable_percent=0),
    _limited_level("system", shares=30, lendable_percent=33, queues=64, hand_size=6),
    _limited_level("node-high", shares=40, lendable_percent=25, queues=64, hand_size=6),
    _limited_level("leader-election", shares=10, lendable_percent=0, queues=16, hand_size=4),
    _limited_level("workload-high", shares=40, lendable_percent=50, queues=128, hand_size=6),
    _limited_level("workload-low", shares=100, lendable_percent=90, queues=128, hand_size=6),
    _limited_level("global-default", shares=20, lendable_percent=50, queues=128, hand_size=6),
)


def max_in_flight_objects(read_only: int, mutating: int) -> tuple[Sequence[Json], Sequence[Json]]:
    """Return FlowSchemas and levels that only limit read-only and mutating requests in flight.

    Source: Kubernetes staging/src/k8s.io/apiserver/pkg/server/filters/maxinflight.go.
    """
    all_users = _groups(*_ALL_USER_GROUPS)
    read_rules: Json = {
        "resourceRules": [_resource_rule(["get", "list", "watch"], "*", ["*"])],
        "nonResourceRules": [{"verbs": ["get", "head"], "nonResourceURLs": ["*"]}],
    }
    schemas = (
        _EXEMPT_SCHEMA,
        _flow_schema(
            "read-only", level="read-only", precedence=2, subjects=all_users, rules=read_rules
        ),
        _flow_schema("catch-all", level="catch-all", precedence=3, subjects=all_users),
    )
    levels = [_EXEMPT_LEVEL]
    # The two limits serve as the shares, and neither level lends or borrows. The mutating requests
    # are those that fall through to "catch-all".
    for name, shares in (("read-only", read_only), ("catch-all", mutating)):
        level = _limited_level(name, shares=shares, lendable_percent=0)
        level["spec"]["limited"]["borrowingLimitPercent"] = 0
        levels.append(level)
    return schemas, levels


def reconciled(current: Json, default: Json) -> Json | None:
    """Reconcile a stored object with its default. Return None if it is up to date.

    A suggested object that a user has edited is left alone, unless its autoupdate annotation is
    true.
    """
    metadata = trees.dict_at(current, "metadata")
    annotation = trees.annotations_of(current).get(AUTO_UPDATE, "")
    if trees.name_of(default) in MANDATORY:
        auto_updates = True
    elif annotation in ("true", "false"):
        auto_updates = annotation == "true"
    else:
        auto_updates = trees.int_at(metadata, "generation") <= 1  # the spec was never edited
    new_annotation = "true" if auto_updates else "false"
    # Users may change `spec.exempt` of the exempt priority level, so it is not compared.
    required_spec = trees.without(default["spec"], "exempt")
    needs_reset = auto_updates and not _contains(current.get("spec"), required_spec)
    if annotation == new_annotation and not needs_reset:
        return None
    annotations = {**trees.annotations_of(current), AUTO_UPDATE: new_annotation}
    spec = default["spec"] if needs_reset else current.get("spec")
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
    # A zero or empty value may be absent from the stored object.
    return bool(actual == desired) or (not desired and actual is None)
