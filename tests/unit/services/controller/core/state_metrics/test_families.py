"""The series of each kind, as a Prometheus parser reads them."""

import re
from typing import Any

import msgspec
import pytest
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.services.controller.core.state_metrics.catalogue import TABLES
from pybernetes.services.controller.core.state_metrics.exposition import CHUNK_STEPS, render
from pybernetes.services.controller.core.state_metrics.pods import PODS
from tests.support import builders
from tests.support.paths import ROOT

DOCUMENT = ROOT / "docs" / "state-metrics.md"
BY_KIND = {table.kind.resource.kind: table for table in TABLES}
NAMED = {"name": "a", "namespace": "shop"}


def text_of(kind: str, **tree: Any) -> str:
    table = BY_KIND[kind]
    return b"".join(render(table, [msgspec.convert(tree, table.kind)])).decode()


def series(kind: str, identity: dict[str, str], **tree: Any) -> list[str]:
    """Return `name label=value ... number` for each series, without the identifying labels."""
    samples = []
    for family in text_string_to_metric_families(text_of(kind, **tree)):
        for sample in family.samples:
            assert identity.items() <= sample.labels.items()
            labels = [f"{k}={v}" for k, v in sample.labels.items() if k not in identity]
            samples.append(" ".join([sample.name, *labels, f"{sample.value:.12g}"]))
    return samples


def namespaced(kind: str, label: str = "", **tree: Any) -> list[str]:
    """Return the series of the object shop/a, without the metric name prefix."""
    tree["metadata"] = NAMED | tree.get("metadata", {})
    samples = series(kind, {"namespace": "shop", label or kind.lower(): "a"}, **tree)
    return [line.removeprefix(f"kube_{kind.lower()}_") for line in samples]


def pod_series(prefix: str, metadata: Any = None, **tree: Any) -> list[str]:
    metadata = NAMED | {"uid": "u"} | (metadata or {})
    samples = series(
        "Pod", {"namespace": "shop", "pod": "a", "uid": "u"}, metadata=metadata, **tree
    )
    return [line.removeprefix(prefix).strip() for line in samples if line.startswith(prefix)]


def owner(kind: str, name: str, **more: Any) -> dict[str, Any]:
    return {"kind": kind, "name": name, "uid": name, **more}


def test_running_pod_exports_the_expected_series() -> None:
    resources = {"requests": {"cpu": "250m", "memory": "64Mi"}, "limits": {"cpu": "2"}}
    assert pod_series(
        "kube_pod_",
        {"ownerReferences": [owner("Thing", "t"), owner("ReplicaSet", "r", controller=True)]},
        spec={
            "nodeName": "n",
            "priorityClassName": "high",
            "initContainers": [{"name": "init", "resources": resources}],
            "containers": [{"name": "c", "resources": resources}],
        },
        status={
            "phase": "Running",
            "hostIP": "192.0.2.1",
            "podIP": "192.0.2.2",
            "conditions": [
                {"type": "Initialized", "status": "True"},
                {"type": "Ready", "status": "False"},
            ],
            "containerStatuses": [
                {
                    "name": "c",
                    "restartCount": 3,
                    "state": {"waiting": {"reason": "CrashLoopBackOff"}},
                    "lastState": {"terminated": {"reason": "OOMKilled"}},
                }
            ],
        },
    ) == [
        "info host_ip=192.0.2.1 pod_ip=192.0.2.2 node=n created_by_kind=ReplicaSet"
        " created_by_name=r priority_class=high host_network=false 1",
        "owner owner_kind=Thing owner_name=t owner_is_controller=false 1",
        "owner owner_kind=ReplicaSet owner_name=r owner_is_controller=true 1",
        "status_phase phase=Pending 0",
        "status_phase phase=Running 1",
        "status_phase phase=Succeeded 0",
        "status_phase phase=Failed 0",
        "status_phase phase=Unknown 0",
        "status_ready condition=true 0",
        "status_ready condition=false 1",
        "status_ready condition=unknown 0",
        "container_resource_requests container=c node=n resource=cpu unit=core 0.25",
        "container_resource_requests container=c node=n resource=memory unit=byte 67108864",
        "container_resource_limits container=c node=n resource=cpu unit=core 2",
        "container_status_waiting_reason container=c reason=CrashLoopBackOff 1",
        "container_status_last_terminated_reason container=c reason=OOMKilled 1",
        "container_status_restarts_total container=c 3",
    ]


def test_a_pod_without_owner_or_status_has_empty_labels_and_no_phase() -> None:
    assert pod_series("kube_pod_", spec={"hostNetwork": True}) == [
        "info host_ip= pod_ip= node= created_by_kind= created_by_name= priority_class="
        " host_network=true 1",
        "owner owner_kind= owner_name= owner_is_controller= 1",
    ]


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ({"reason": "Evicted"}, ["reason=Evicted 1"]),
        ({"reason": "DeadlineExceeded"}, ["reason=Other 1"]),
        ({"conditions": [{"reason": "SchedulingGated"}]}, ["reason=SchedulingGated 1"]),
        ({"conditions": [{"reason": "Unschedulable"}]}, []),
        (
            {"containerStatuses": [{"state": {"terminated": {"reason": "Shutdown"}}}]},
            ["reason=Shutdown 1"],
        ),
    ],
)
def test_pod_status_reason_is_exported(status: Any, expected: list[str]) -> None:
    assert pod_series("kube_pod_status_reason", status=status) == expected


@pytest.mark.parametrize(
    ("name", "amount", "expected"),
    [
        ("ephemeral-storage", "1G", ["resource=ephemeral_storage unit=byte 1000000000"]),
        ("hugepages-2Mi", "4Mi", ["resource=hugepages_2Mi unit=byte 4194304"]),
        ("example.com/gpu", "2", ["resource=example_com_gpu unit=integer 2"]),
        ("memory", "1e400", ["resource=memory unit=byte inf"]),
        ("kubernetes.io/other", "1", []),
    ],
)
def test_resources_have_units(name: str, amount: str, expected: list[str]) -> None:
    spec = {"containers": [{"name": "c", "resources": {"limits": {name: amount}}}]}
    assert (
        pod_series("kube_pod_container_resource_limits container=c node= ", spec=spec) == expected
    )


def test_node_exports_the_expected_series() -> None:
    system = {"kernelVersion": "k", "osImage": "o", "containerRuntimeVersion": "r"}
    assert series(
        "Node",
        {"node": "n"},
        metadata={"name": "n", "labels": {"node-role.kubernetes.io/control-plane": "", "a": "b"}},
        spec={
            "providerID": "p",
            "podCIDR": "192.0.2.0/24",
            "unschedulable": True,
            "taints": [{"key": "k", "value": "v", "effect": "NoSchedule"}],
        },
        status={
            "nodeInfo": system | {"kubeletVersion": "v1", "systemUUID": "s"},
            "addresses": [
                {"type": "InternalIP", "address": "192.0.2.1"},
                {"type": "Hostname", "address": "n"},
            ],
            "conditions": [{"type": "Ready", "status": "Unknown"}],
            "allocatable": {"cpu": "3500m"},
            "capacity": {"pods": "110"},
        },
    ) == [
        "kube_node_info kernel_version=k os_image=o container_runtime_version=r kubelet_version=v1"
        " kubeproxy_version=deprecated provider_id=p pod_cidr=192.0.2.0/24 system_uuid=s"
        " internal_ip=192.0.2.1 1",
        "kube_node_role role=control-plane 1",
        "kube_node_spec_taint key=k value=v effect=NoSchedule 1",
        "kube_node_spec_unschedulable 1",
        "kube_node_status_condition condition=Ready status=true 0",
        "kube_node_status_condition condition=Ready status=false 0",
        "kube_node_status_condition condition=Ready status=unknown 1",
        "kube_node_status_allocatable resource=cpu unit=core 3.5",
        "kube_node_status_capacity resource=pods unit=integer 110",
    ]


@pytest.mark.parametrize(
    ("reason", "label"), [("ProgressDeadlineExceeded",) * 2, ("Custom", "unknown")]
)
def test_deployment_exports_the_expected_series(reason: str, label: str) -> None:
    status = {"observedGeneration": 4, "availableReplicas": 2, "updatedReplicas": 1}
    conditions = [{"type": "Progressing", "status": "False", "reason": reason}]
    assert namespaced(
        "Deployment",
        metadata={"generation": 5},
        spec={"replicas": 0},
        status=status | {"conditions": conditions},
    ) == [
        "metadata_generation 5",
        "status_observed_generation 4",
        "spec_replicas 0",
        "status_replicas_available 2",
        "status_replicas_updated 1",
        f"status_condition reason={label} condition=Progressing status=true 0",
        f"status_condition reason={label} condition=Progressing status=false 1",
        f"status_condition reason={label} condition=Progressing status=unknown 0",
    ]


def test_statefulset_exports_the_expected_series() -> None:
    status = {"observedGeneration": 4, "readyReplicas": 2, "updatedReplicas": 1}
    assert namespaced(
        "StatefulSet",
        metadata={"generation": 5},
        spec={"replicas": 3},
        status=status | {"currentRevision": "old", "updateRevision": "new"},
    ) == [
        "metadata_generation 5",
        "status_observed_generation 4",
        "replicas 3",
        "status_replicas_ready 2",
        "status_replicas_updated 1",
        "status_current_revision revision=old 1",
        "status_update_revision revision=new 1",
    ]


def test_daemonset_exports_the_expected_series() -> None:
    status = {
        "desiredNumberScheduled": 5,
        "currentNumberScheduled": 4,
        "updatedNumberScheduled": 3,
        "numberAvailable": 2,
        "numberMisscheduled": 1,
    }
    assert namespaced("DaemonSet", status=status) == [
        "status_desired_number_scheduled 5",
        "status_current_number_scheduled 4",
        "status_updated_number_scheduled 3",
        "status_number_available 2",
        "status_number_misscheduled 1",
    ]


def test_job_start_time_and_failure_are_exported_only_when_set() -> None:
    no_owner = "owner owner_kind= owner_name= owner_is_controller= 1"
    assert namespaced("Job", "job_name") == [no_owner, "status_active 0"]
    conditions = [{"type": "Failed", "status": "True"}]
    status = {"active": 2, "startTime": "2026-01-01T00:00:00Z", "conditions": conditions}
    assert namespaced("Job", "job_name", status=status) == [
        no_owner,
        "failed condition=true 1",
        "failed condition=false 0",
        "failed condition=unknown 0",
        "status_active 2",
        "status_start_time 1767225600",
    ]


def test_hpa_pdb_and_resource_quota_export_the_expected_series() -> None:
    assert namespaced(
        "HorizontalPodAutoscaler",
        spec={"minReplicas": 1, "maxReplicas": 4},
        status={"currentReplicas": 2, "desiredReplicas": 3},
    ) == [
        "spec_min_replicas 1",
        "spec_max_replicas 4",
        "status_current_replicas 2",
        "status_desired_replicas 3",
    ]
    assert namespaced("PodDisruptionBudget", status={"currentHealthy": 1, "desiredHealthy": 2}) == [
        "status_current_healthy 1",
        "status_desired_healthy 2",
    ]
    status = {"hard": {"requests.cpu": "2"}, "used": {"requests.cpu": "100m"}}
    assert namespaced("ResourceQuota", status=status) == [
        "kube_resourcequota resource=requests.cpu type=hard 2",
        "kube_resourcequota resource=requests.cpu type=used 0.1",
    ]


@pytest.mark.parametrize(
    ("kind", "phases"),
    [
        ("Namespace", ("Active", "Terminating")),
        ("PersistentVolume", ("Pending", "Available", "Bound", "Released", "Failed")),
    ],
)
def test_phase_of_a_cluster_scoped_object_is_exported(kind: str, phases: tuple[str, ...]) -> None:
    label = kind.lower()
    current = phases[-1]
    assert series(kind, {label: "a"}, metadata={"name": "a"}, status={"phase": current}) == [
        f"kube_{label}_status_phase phase={each} {int(each == current)}" for each in phases
    ]


def test_pvc_exports_only_the_label_used_by_alerts() -> None:
    assert namespaced(
        "PersistentVolumeClaim",
        metadata={"labels": {"excluded-from-alerts": "true", "team": "x"}},
        spec={"accessModes": ["ReadOnlyMany"]},
    ) == ["access_mode access_mode=ReadOnlyMany 1", "labels label_excluded_from_alerts=true 1"]


def test_duplicate_entries_yield_one_series() -> None:
    owners = [owner("Deployment", "d"), owner("Deployment", "d") | {"uid": "older"}]
    assert namespaced("ReplicaSet", metadata={"ownerReferences": owners}) == [
        "owner owner_kind=Deployment owner_name=d owner_is_controller=false 1"
    ]


@pytest.mark.parametrize("text", ['x"} 1\nkube_forged{a="', "back\\", "\\n", "é\r\t\x1b[0m{,}"])
def test_label_values_are_escaped(text: str) -> None:
    metadata = {"name": text, "namespace": text, "uid": text}
    tree = {"metadata": metadata | {"ownerReferences": [owner(text, text)]}}
    families = text_string_to_metric_families(text_of("Pod", **tree))
    _, escaped_sample = (sample for family in families for sample in family.samples)
    keys = ("namespace", "pod", "uid", "owner_kind", "owner_name")
    assert escaped_sample.labels == dict.fromkeys(keys, text) | {"owner_is_controller": "false"}


@pytest.mark.core
def test_output_is_chunked_even_for_metric_families_without_series() -> None:
    pods = [builders.pod(f"web-{number}") for number in range(3 * CHUNK_STEPS)]
    chunks = list(render(PODS, pods))
    assert max(chunk.count(b"\n") for chunk in chunks) <= CHUNK_STEPS
    assert len(chunks) >= 3 * len(PODS.families)
    lines = [line for line in b"".join(chunks).splitlines() if not line.startswith(b"#")]
    assert len(set(lines)) == len(lines) == 7 * len(pods)  # info, owner and five phases


def test_documentation_lists_every_metric_family() -> None:
    rows = re.findall(
        r"^\| `(kube_\w*|pybernetes_)` \| (.*) \|$", DOCUMENT.read_text(), re.MULTILINE
    )
    documented = [prefix + name for prefix, names in rows for name in re.findall(r"`(\w+)`", names)]
    assert sorted(documented) == sorted(
        family.name for table in TABLES for family in table.families
    )


def test_rollbacks_are_counted_from_the_workloads_state() -> None:
    annotations = {"pybernetes.io/auto-rollback-state": '{"rollbacks": 2}'}
    text = text_of("DaemonSet", metadata={**NAMED, "annotations": annotations})
    assert 'pybernetes_daemonset_rollbacks_total{namespace="shop",daemonset="a"} 2\n' in text
