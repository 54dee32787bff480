"""Validation of the specs, updates and status of workload resources."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from tests.support.writes import (
    create,
    create_errors,
    pod_template,
    set_spec,
    update,
    update_errors,
)

SELECTOR = {"matchLabels": {"app": "web"}}
KINDS = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet")
RULE = "a valid percent string must be a numeric string followed by an ending '%'"
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}


def minimal_spec(kind: str, **spec: Any) -> Json:
    """Return a minimal spec of a kind, with overrides."""
    base: Json = {"selector": SELECTOR, "template": pod_template()}
    if kind == "StatefulSet":
        base["serviceName"] = "web"
    return {**base, **spec}


def errors(kind: str, **spec: Any) -> list[str]:
    return create_errors(kind, "apps/v1", spec=minimal_spec(kind, **spec))


@pytest.mark.parametrize("kind", KINDS)
def test_template_must_restart_always_and_match_the_selector(kind: str) -> None:
    assert errors(kind) == []
    name = {"Deployment": "ReplicaSet"}.get(kind, kind)
    template = pod_template(restartPolicy="Never", activeDeadlineSeconds=5)
    path = "spec.template.spec"
    assert errors(kind, template=template) == [
        f'{path}.restartPolicy: Unsupported value: "Never": supported values: "Always"',
        f"{path}.activeDeadlineSeconds: Forbidden: activeDeadlineSeconds in {name} is not "
        "Supported",
    ]
    assert errors(kind, selector={"matchLabels": {"app": "db"}}) == [
        'spec.template.metadata.labels: Invalid value: {"app":"web"}: `selector` does not match '
        "template `labels`"
    ]


@pytest.mark.parametrize(
    ("kind", "named"),
    [("Deployment", "deployment"), ("StatefulSet", "statefulset"), ("DaemonSet", "daemonset")],
)
def test_empty_selector_is_rejected(kind: str, named: str) -> None:
    [message] = errors(kind, selector={})
    assert message == f"spec.selector: Invalid value: {{}}: empty selector is invalid for {named}"


@pytest.mark.parametrize("kind", ["Deployment", "ReplicaSet", "DaemonSet"])
def test_selector_is_immutable(kind: str) -> None:
    old = create(kind, "apps/v1", spec=minimal_spec(kind))
    wider = {"matchExpressions": [{"key": "app", "operator": "Exists"}]}
    [message] = update_errors(old, set_spec(selector=wider))
    assert message.endswith("]}: field is immutable")


@pytest.mark.parametrize(
    ("strategy", "messages"),
    [
        ({"type": "Recreate"}, []),
        ({"type": "Recreate", "rollingUpdate": {}}, [
            ".rollingUpdate: Forbidden: may not be specified when strategy `type` is 'Recreate'",
        ]),
        ({"rollingUpdate": {"maxSurge": "much", "maxUnavailable": "101%"}}, [
            f'.rollingUpdate.maxSurge: Invalid value: "much": {RULE} (e.g. \'1%\',  or \'93%\', '
            "regex used for validation is '[0-9]+%')",
            '.rollingUpdate.maxUnavailable: Invalid value: "101%": must not be greater than 100%',
        ]),
        ({"rollingUpdate": {"maxSurge": -1, "maxUnavailable": -2}}, [
            ".rollingUpdate.maxUnavailable: Invalid value: -2: must be greater than or equal to 0",
            ".rollingUpdate.maxSurge: Invalid value: -1: must be greater than or equal to 0",
        ]),
        ({"rollingUpdate": {"maxSurge": "0%", "maxUnavailable": 0}}, [
            ".rollingUpdate.maxUnavailable: Invalid value: 0: may not be 0 when `maxSurge` is 0",
        ]),
    ],
)  # fmt: skip
def test_deployment_strategy_is_validated(strategy: Json, messages: list[str]) -> None:
    assert errors("Deployment", strategy=strategy) == [f"spec.strategy{each}" for each in messages]


def test_deployment_numeric_fields_are_validated() -> None:
    numbers = {"replicas": -1, "minReadySeconds": 700, "revisionHistoryLimit": -1}
    assert errors("Deployment", **numbers) == [
        "spec.replicas: Invalid value: -1: must be greater than or equal to 0",
        "spec.revisionHistoryLimit: Invalid value: -1: must be greater than or equal to 0",
        "spec.progressDeadlineSeconds: Invalid value: 600: must be greater than minReadySeconds",
    ]


def test_deployment_annotation_change_increments_the_generation() -> None:
    old = create("Deployment", "apps/v1", spec=minimal_spec("Deployment"))
    new = update(old, lambda new: new["metadata"].update(annotations={"a": "b"}))
    assert new["metadata"]["generation"] == 2


@pytest.mark.parametrize(
    ("strategy", "messages"),
    [
        ({"type": "OnDelete"}, []),
        ({"rollingUpdate": {"maxUnavailable": 0, "maxSurge": 0}}, [
            ".rollingUpdate.maxUnavailable: Required value: cannot be 0 when maxSurge is 0",
        ]),
        ({"rollingUpdate": {"maxUnavailable": 1, "maxSurge": "5%"}}, [
            '.rollingUpdate.maxSurge: Invalid value: "5%": may not be set when maxUnavailable is '
            "non-zero",
        ]),
    ],
)  # fmt: skip
def test_daemon_set_needs_either_max_surge_or_max_unavailable(
    strategy: Json, messages: list[str]
) -> None:
    actual = errors("DaemonSet", updateStrategy=strategy)
    assert actual == [f"spec.updateStrategy{each}" for each in messages]


def test_daemon_set_template_change_increments_template_generation() -> None:
    def count(obj: Json) -> tuple[int, str]:
        [number] = obj["metadata"]["annotations"].values()
        return obj["metadata"]["generation"], number

    old = create("DaemonSet", "apps/v1", spec=minimal_spec("DaemonSet"))
    new = update(old, set_spec(template=pod_template(hostPID=True)))
    assert (count(old), count(new)) == ((1, "1"), (2, "2"))
    assert count(update(new, set_spec(minReadySeconds=5))) == (3, "2")


def test_stateful_set_update_strategy_is_defaulted() -> None:
    created = create("StatefulSet", "apps/v1", spec=minimal_spec("StatefulSet"))
    assert created["spec"]["updateStrategy"] == {
        "type": "RollingUpdate",
        "rollingUpdate": {"partition": 0},
    }
    strategy = {"type": "RollingUpdate"}
    created = create(
        "StatefulSet", "apps/v1", spec=minimal_spec("StatefulSet", updateStrategy=strategy)
    )
    assert created["spec"]["updateStrategy"] == strategy


@pytest.mark.parametrize(
    ("spec", "messages"),
    [
        ({"podManagementPolicy": "Slow"}, [
            "podManagementPolicy: Invalid value: \"Slow\": must be 'OrderedReady' or 'Parallel'",
        ]),
        ({"updateStrategy": {"type": "OnDelete", "rollingUpdate": {"partition": 1}}}, [
            'updateStrategy.rollingUpdate: Invalid value: {"partition":1}: only allowed for '
            "updateStrategy 'RollingUpdate'",
        ]),
        ({"updateStrategy": {"rollingUpdate": {"partition": -1, "maxUnavailable": 0}}}, [
            "updateStrategy.rollingUpdate.partition: Invalid value: -1: must be greater than or "
            "equal to 0",
            "updateStrategy.rollingUpdate.maxUnavailable: Invalid value: 0: cannot be 0",
        ]),
        ({"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Keep"}}, [
            'persistentVolumeClaimRetentionPolicy.whenScaled: Unsupported value: "Keep": supported '
            'values: "Retain", "Delete"',
        ]),
        ({"ordinals": {"start": -1}}, [
            "ordinals.start: Invalid value: -1: must be greater than or equal to 0",
        ]),
        ({"volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {}}]}, [
            "volumeClaimTemplates[0].spec.accessModes: Required value: at least 1 access mode is "
            "required",
            "volumeClaimTemplates[0].spec.resources[storage]: Required value",
        ]),
    ],
)  # fmt: skip
def test_stateful_set_spec_is_validated(spec: Json, messages: list[str]) -> None:
    assert errors("StatefulSet", **spec) == [f"spec.{each}" for each in messages]


def test_volume_claim_templates_can_be_mounted_by_the_pod_template() -> None:
    mounted = pod_template()
    mounted["spec"]["containers"][0]["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    templates = [{"metadata": {"name": "data"}, "spec": CLAIM}]
    assert errors("StatefulSet", template=mounted) == [
        'spec.template.spec.containers[0].volumeMounts[0].name: Not found: "data"'
    ]
    spec = minimal_spec("StatefulSet", template=mounted, volumeClaimTemplates=templates)
    created = create("StatefulSet", "apps/v1", spec=spec)
    [pvc_template] = created["spec"]["volumeClaimTemplates"]
    assert (pvc_template["kind"], pvc_template["status"]) == (
        "PersistentVolumeClaim",
        {"phase": "Pending"},
    )


@pytest.mark.parametrize(
    ("status", "messages"),
    [
        ({"replicas": 2, "readyReplicas": 2, "availableReplicas": 1}, []),
        ({"observedGeneration": -1}, [
            "observedGeneration: Invalid value: -1: must be greater than or equal to 0",
        ]),
        ({"terminatingReplicas": -1}, [
            "terminatingReplicas: Invalid value: -1: must be greater than or equal to 0",
        ]),
        ({"replicas": 1, "readyReplicas": 2}, [
            "readyReplicas: Invalid value: 2: cannot be greater than status.replicas",
        ]),
        ({"replicas": 2, "readyReplicas": 1, "availableReplicas": 2}, [
            "availableReplicas: Invalid value: 2: cannot be greater than readyReplicas",
        ]),
    ],
)  # fmt: skip
@pytest.mark.parametrize("kind", ["Deployment", "ReplicaSet"])
def test_status_replica_counts_must_be_consistent(
    kind: str, status: Json, messages: list[str]
) -> None:
    old = create(kind, "apps/v1", spec=minimal_spec(kind))
    actual = update_errors(old, lambda new: new.update(status=status), subresource="status")
    assert actual == [f"status.{each}" for each in messages]


def test_replication_controller_selector_defaults_to_template_labels() -> None:
    created = create("ReplicationController", spec={"template": pod_template()})
    assert created["spec"]["selector"] == created["metadata"]["labels"] == {"app": "web"}
    spec = {"selector": {"app": "db"}, "replicas": -1, "template": pod_template()}
    assert create_errors("ReplicationController", spec=spec) == [
        "spec.replicas: Invalid value: -1: must be greater than or equal to 0",
        'spec.template.metadata.labels: Invalid value: {"app":"web"}: `selector` does not match '
        "template `labels`",
    ]


def test_controller_revision_data_is_required_and_immutable() -> None:
    old = create("ControllerRevision", "apps/v1", data={"a": 1}, revision=1)
    assert update_errors(old, lambda new: new.update(revision=2)) == []
    assert update_errors(old, lambda new: new.update(data={"a": 2}, revision=-1)) == [
        "revision: Invalid value: -1: must be greater than or equal to 0",
        'data: Invalid value: {"a":2}: field is immutable',
    ]
    assert create_errors("ControllerRevision", "apps/v1") == [
        "data: Required value: data is mandatory"
    ]
