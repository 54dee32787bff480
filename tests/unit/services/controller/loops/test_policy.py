"""The controllers of PDBs, ResourceQuotas and aggregated ClusterRoles."""

from dataclasses import replace

import pytest

from pybernetes.api.apps_v1 import DaemonSet, Deployment, ReplicaSet, StatefulSet
from pybernetes.api.core_v1 import PersistentVolumeClaim, Pod, ResourceQuota, Service
from pybernetes.api.policy_v1 import PodDisruptionBudget as Pdb
from pybernetes.api.rbac_v1 import ClusterRole
from pybernetes.api.resource_v1 import DeviceClass, ResourceClaim
from tests.support.simulated_cluster.manifests import (
    WEB,
    Crd,
    Widget,
    claim,
    pod,
    ready,
    workload,
)

SELECTOR = {"selector": {"matchLabels": WEB}}


def used(cluster):
    return cluster.get(ResourceQuota, "limits").status.used


def test_a_pdb_follows_its_pods_and_the_replicas_of_their_deployment(start):
    cluster = start("disruption")
    owner = cluster.put(Deployment, "web", **workload())
    owner = cluster.put(ReplicaSet, "web", owner=owner, **workload(replicas=5))
    cluster.put(Pdb, "nothing", spec={"minAvailable": 1})
    cluster.put(Pdb, "canary", spec={"selector": {"matchLabels": WEB | {"track": "canary"}}})
    cluster.put(Pdb, "web", spec=SELECTOR | {"maxUnavailable": 1})
    for change, expected in (
        (lambda: cluster.put(Pod, "web", owner=owner, **pod()), (1, 1)),
        (lambda: cluster.edit(Pod, "web", annotations={"note": "irrelevant"}), (1, 1)),
        (lambda: cluster.edit(Deployment, "web", spec={"replicas": 2}), (1, 2)),
        (lambda: cluster.edit(Pod, "web", status=ready(False)), (0, 2)),
        (lambda: cluster.delete(Pod, "web", gracePeriodSeconds=0), (0, 0)),
    ):
        change()
        status = cluster.get(Pdb, "web").status
        assert (status.current_healthy, status.expected_pods) == expected
    cluster.delete(Deployment, "web")
    cluster.delete(Pdb, "web")


@pytest.mark.parametrize(
    ("kind", "is_deleted", "outcome"),
    [
        (ReplicaSet, False, 3),
        (StatefulSet, False, 3),
        (ReplicaSet, True, 'found no controllers for pod "web"'),
        (DaemonSet, False, "does not implement the scale subresource"),
        (Widget, False, 'no matches for kind "Widget"'),
    ],
)
def test_a_pdb_expects_the_replicas_of_any_controller_or_says_why_not(
    start, kind, is_deleted, outcome
):
    cluster = start("disruption")
    cluster.serve(ReplicaSet, StatefulSet, DaemonSet)
    members = workload() if kind is DaemonSet else workload(replicas=3)
    cluster.put(Pod, "web", owner=cluster.put(kind, "web", **members), **pod())
    if is_deleted:
        cluster.delete(kind, "web")
        cluster.put(kind, "web", **members)
    cluster.put(Pdb, "web", spec=SELECTOR | {"maxUnavailable": 1})
    status = cluster.get(Pdb, "web").status
    assert status.expected_pods == outcome or outcome in status.conditions[0].message


def test_a_pdb_allows_no_disruption_while_a_scale_cannot_be_read(start):
    cluster = start("disruption")
    cluster.serve(StatefulSet)
    cluster.put(Pod, "web", owner=cluster.put(StatefulSet, "web", **workload()), **pod())
    cluster.put(Pdb, "web", spec=SELECTOR | {"maxUnavailable": 1})
    assert cluster.get(Pdb, "web").status.disruptions_allowed == 1
    cluster.api.refused.add("web")
    cluster.edit(Pdb, "web", spec={"maxUnavailable": 2})
    assert cluster.get(Pdb, "web").status.disruptions_allowed == 0
    cluster.api.refused.clear()
    cluster.wait(31)
    assert cluster.get(Pdb, "web").status.disruptions_allowed == 1


def test_a_quota_whose_resource_is_never_listed_does_not_hold_up_the_others(start):
    cluster = start("resourcequota")  # with one worker
    cluster.serve(Widget)
    cluster.api.refused.add("widgets")
    cluster.put(ResourceQuota, "stuck", spec={"hard": {"count/widgets.example.com": "1"}})
    cluster.wait()
    cluster.put(ResourceQuota, "limits", spec={"hard": {"pods": "1"}})
    cluster.wait(11)
    assert used(cluster) == {"pods": "0"}
    assert cluster.get(ResourceQuota, "stuck").status.used == {}
    cluster.delete(ResourceQuota, "stuck")


def test_a_disruption_target_condition_is_reset_if_the_pod_is_not_deleted(start):
    cluster = start("disruption")
    condition = ready()["conditions"][0] | {"type": "DisruptionTarget"}
    cluster.put(Pod, "web", **pod() | {"status": {"conditions": [condition]}})
    for seconds, status in ((119, "True"), (2, "False")):
        cluster.wait(seconds)
        assert cluster.get(Pod, "web").status.conditions[0].status == status


GPU = {"name": "gpu", "exactly": {"deviceClassName": "gpu", "count": 1}}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "kind", "members", "change", "amounts"),
    [
        ("requests.cpu", Pod, pod(), {"status": {"phase": "Failed"}}, ("100m", "0")),
        ("pods", Pod, pod(), {"status": ready(False)}, ("1", "1")),
        (
            "services.nodeports",
            Service,
            {"spec": {"ports": [{"port": 80}]}},
            {"spec": {"type": "NodePort"}},
            ("0", "1"),
        ),
        ("requests.storage", PersistentVolumeClaim, claim(), claim("2Gi"), ("1Gi", "2Gi")),
        ("count/widgets.example.com", Widget, {}, {"labels": WEB}, ("1", "1")),
        (
            "requests.example.com/gpu",
            ResourceClaim,
            {"spec": {"devices": {"requests": [GPU]}}},
            {"labels": WEB},
            ("1", "1"),
        ),
    ],
)
def test_a_quota_follows_an_object(start, name, kind, members, change, amounts):
    cluster = start("resourcequota")
    cluster.serve(Widget)
    cluster.put(DeviceClass, "gpu", spec={"extendedResourceName": "example.com/gpu"})
    cluster.put(ResourceQuota, "limits", spec={"hard": {name: "9Gi"}})
    cluster.put(ResourceQuota, "scoped", spec={"hard": {name: "9Gi"}, "scopes": ["BestEffort"]})
    cluster.put(ResourceQuota, "other", spec={"hard": {"secrets": "1"}})
    cluster.put(kind, "web", **members)
    assert used(cluster) == {name: amounts[0]}
    assert cluster.get(ResourceQuota, "scoped").status.used == {name: "0"}
    cluster.edit(kind, "web", **change)
    assert used(cluster) == {name: amounts[1]}
    cluster.delete(kind, "web", gracePeriodSeconds=0)
    cluster.delete(ResourceQuota, "scoped")
    cluster.wait(2)
    assert used(cluster) == {name: "0"}


def test_a_quota_counts_a_resource_once_its_crd_exists(start):
    cluster = start("resourcequota")
    cluster.serve(Crd)
    cluster.put(ResourceQuota, "limits", spec={"hard": {"count/widgets.example.com": "1"}})
    assert used(cluster) == {}
    cluster.serve(Crd, Widget)
    cluster.put(Crd, "widgets.example.com")
    assert used(cluster) == {"count/widgets.example.com": "0"}


def test_a_quota_keeps_counting_when_its_crd_gets_a_newer_version(start):
    cluster = start("resourcequota", "garbage-collector")
    cluster.serve(Crd, Widget)
    cluster.put(ResourceQuota, "limits", spec={"hard": {"count/widgets.example.com": "1"}})
    cluster.put(Widget, "web")
    assert used(cluster) == {"count/widgets.example.com": "1"}
    cluster.serve(Crd, Widget, replace(Widget.resource, version="v2"))
    cluster.put(Crd, "widgets.example.com")
    cluster.wait()
    cluster.delete(Widget, "web")
    assert used(cluster) == {"count/widgets.example.com": "0"}


def test_an_aggregated_role_follows_the_roles_that_it_selects(start):
    cluster = start("clusterrole-aggregation")
    cluster.put(
        ClusterRole, "all", aggregationRule={"clusterRoleSelectors": [{"matchLabels": WEB}]}
    )
    part = cluster.put(ClusterRole, "part", labels=WEB, rules=[{"verbs": ["get"]}])
    assert cluster.get(ClusterRole, "all").rules == part.rules
    cluster.delete(ClusterRole, "part")
    assert cluster.get(ClusterRole, "all").rules == ()
