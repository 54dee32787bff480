"""The garbage collector and the namespace controllers."""

from dataclasses import replace

import pytest

from pybernetes.api.apiregistration_v1 import APIService
from pybernetes.api.core_v1 import ConfigMap, Namespace, Node, Pod, ServiceAccount
from pybernetes.machinery import errors
from tests.support.objects import VERBS
from tests.support.simulated_cluster.manifests import Crd, Widget, pod

TERMINATING = {"deletionTimestamp": "2026-01-01T00:00:00Z", "spec": {"finalizers": ["kubernetes"]}}


def problems(cluster):
    conditions = cluster.get(Namespace, "default").status.conditions
    return [each.reason for each in conditions if each.status == "True"]


@pytest.mark.parametrize("delay_s", [0, 3])
def test_a_dependent_lives_as_long_as_its_owner(start, delay_s):
    cluster = start("garbage-collector")
    cluster.serve(ConfigMap, Widget)
    cluster.api.objects.fail("Discover", errors.Internal("starting"))
    cluster.delay(Widget, delay_s)
    owner = cluster.put(Widget, "owner")
    cluster.put(ConfigMap, "child", owner=owner)
    for name in ("copy", "second-copy"):
        cluster.put(ConfigMap, name, owner=owner, namespace="other")
        assert cluster.names(ConfigMap) == ["child"]
    cluster.delete(Widget, "owner")
    cluster.wait(7)
    assert cluster.names(ConfigMap) == []


def test_a_cluster_scoped_object_outlives_a_namespaced_owner(start):
    cluster = start("garbage-collector")
    cluster.serve(ConfigMap, Node)
    cluster.put(Node, "a", owner=cluster.put(ConfigMap, "owner"))
    cluster.delete(ConfigMap, "owner")
    assert cluster.names(Node) == ["a"]


def test_owners_are_known_while_their_crd_exists(start):
    cluster = start("garbage-collector")
    cluster.serve(ConfigMap, Crd)
    for name in ("gone", "kept"):
        cluster.put(ConfigMap, name, owner=cluster.put(Widget, name))
    cluster.delete(Widget, "gone")
    assert cluster.names(ConfigMap) == ["gone", "kept"]
    cluster.serve(ConfigMap, Crd, Widget)
    cluster.put(Crd, "widgets.example.com")
    assert cluster.names(ConfigMap) == ["kept"]
    cluster.serve(ConfigMap, Crd)
    cluster.delete(Crd, "widgets.example.com")
    assert cluster.names(ConfigMap) == ["kept"]


def widgets(*versions):
    return [replace(Widget.resource, version=each) for each in versions]


@pytest.mark.parametrize("later", [("v1beta1", "v1", "v2"), ("v2",)])
def test_dependents_are_orphaned_through_the_version_that_is_preferred_now(start, later):
    cluster = start("garbage-collector")
    cluster.serve(ConfigMap, Crd, *widgets("v1beta1", "v1"))
    for name in ("early", "during", "late"):
        cluster.put(Widget, name, owner=cluster.put(ConfigMap, f"of-{name}"))
    cluster.wait()
    cluster.delete(ConfigMap, "of-early", propagationPolicy="Orphan")
    cluster.wait()
    cluster.serve(ConfigMap, Crd, *widgets(*later))
    cluster.api.objects.fail("List", *[errors.Unavailable("converting")] * 4)
    cluster.put(Crd, "widgets.example.com")
    cluster.wait(0.2)
    cluster.delete(ConfigMap, "of-during", propagationPolicy="Orphan")
    cluster.wait(60)
    cluster.delete(ConfigMap, "of-late", propagationPolicy="Orphan")
    assert [each.metadata.owner_references for each in cluster.all(Widget)] == [(), (), ()]
    assert [cluster.api.patched_through[name] for name in ("early", "late")] == ["v1", "v2"]


def test_the_default_service_account_is_restored(start):
    cluster = start("serviceaccount")
    cluster.put(Namespace, "default")
    cluster.delete(ServiceAccount, *cluster.names(ServiceAccount))
    cluster.put(Namespace, "brief")
    cluster.delete(Namespace, "brief")
    assert cluster.get(ServiceAccount, "default").metadata.namespace == "default"


def test_a_namespace_loses_its_pods_first_and_its_finalizer_last(start):
    cluster = start("namespace", "garbage-collector")
    cluster.serve(Pod, Pod, ConfigMap, Node)
    cluster.put(ConfigMap, "settings")
    for name in ("web", "done"):
        cluster.put(Pod, name, **pod())
    cluster.edit(Pod, "done", status={"phase": "Succeeded"})
    cluster.put(Namespace, "other")
    cluster.put(Namespace, "default", **TERMINATING)
    assert (problems(cluster), cluster.names(ConfigMap)) == ([], ["settings"])
    for name in ("web", "done"):
        cluster.delete(Pod, name, gracePeriodSeconds=0)
    assert (cluster.names(Namespace), cluster.names(ConfigMap)) == (["other"], [])


def test_a_namespace_keeps_its_other_content_while_its_pods_cannot_be_deleted(start):
    cluster = start("namespace")
    cluster.serve(Pod, ConfigMap)
    cluster.put(ConfigMap, "settings")
    cluster.put(Pod, "web", **pod())
    cluster.api.objects.fail("DeleteCollection", *[errors.Forbidden("no")] * 12)
    cluster.put(Namespace, "default", **TERMINATING)
    assert (problems(cluster), cluster.names(ConfigMap)) == (
        ["ContentDeletionFailed"],
        ["settings"],
    )
    cluster.wait(60)
    cluster.delete(Pod, "web", gracePeriodSeconds=0)
    cluster.wait(20)
    assert (cluster.names(Namespace), cluster.names(ConfigMap)) == ([], [])


@pytest.mark.parametrize("method", ["List", "DeleteCollection"])
def test_a_namespace_reports_content_that_cannot_be_deleted(start, method):
    cluster = start("namespace")
    cluster.serve(Widget)
    cluster.put(Widget, "web")
    cluster.wait()
    cluster.api.objects.fail(method, *[errors.Forbidden("no")] * 12)
    cluster.put(Namespace, "default", **TERMINATING)
    assert "ContentDeletionFailed" in problems(cluster)
    cluster.wait(60)
    assert cluster.names(Namespace) == []


def test_a_namespace_waits_for_an_extension_api_server_and_its_objects(start):
    cluster = start("namespace")
    cluster.serve(APIService)
    spec = {"group": "example.com", "version": "v1", "versionPriority": 9}
    cluster.put(APIService, "local", spec=spec)
    cluster.put(APIService, "v1.example.com", spec=spec | {"service": {"name": "widgets"}})
    unlisted = spec | {"version": "v2", "versionPriority": 1, "service": {"name": "widgets"}}
    cluster.put(APIService, "v2.example.com", spec=unlisted)
    cluster.put(Namespace, "default", **TERMINATING)
    assert problems(cluster) == ["DiscoveryFailed"]
    served = {"name": "widgets", "kind": "Widget", "namespaced": True, "verbs": VERBS}
    items = [{"metadata": {"name": "web", "deletionTimestamp": "2026-01-01T00:00:00Z"}}]
    cluster.api.objects.answers = {
        "/apis/example.com/v1": {"resources": [served, {"name": "widgets/status"}]},
        "/apis/example.com/v2": {"resources": [served]},
        "/apis/example.com/v1/namespaces/default/widgets": {"items": items},
    }
    available = {"conditions": [{"type": "Available", "status": "True"}]}
    for name in ("v1.example.com", "v2.example.com"):
        cluster.edit(APIService, name, status=available)
    cluster.wait(2)
    assert "SomeResourcesRemain" in problems(cluster)
    items.clear()
    cluster.wait(2)
    assert cluster.names(Namespace) == []


def serve_aggregated_widgets(cluster, verbs):
    """Register an extension API server with two Widgets; return the items that it lists."""
    cluster.serve(APIService)
    served = {"name": "widgets", "kind": "Widget", "namespaced": True, "verbs": verbs}
    items = [{"metadata": {"name": name}} for name in ("gone", "web")]
    cluster.api.objects.answers = {
        "/apis/example.com/v1": {"resources": [served]},
        "/apis/example.com/v1/namespaces/default/widgets": {"items": items},
    }
    spec = {"group": "example.com", "version": "v1", "service": {"name": "widgets"}}
    cluster.put(APIService, "v1.example.com", spec=spec)
    available = {"conditions": [{"type": "Available", "status": "True"}]}
    cluster.edit(APIService, "v1.example.com", status=available)
    cluster.put(Widget, "web")  # "gone" is deleted between the list and its own deletion
    return items


def test_aggregated_objects_are_deleted_one_by_one_without_deletecollection(start):
    cluster = start("namespace")
    items = serve_aggregated_widgets(cluster, verbs=["list", "delete"])
    cluster.api.objects.fail("DeleteCollection", *[errors.MethodNotAllowed("no")] * 100)
    cluster.api.objects.fail("Delete", *[errors.Forbidden("no")] * 12)
    cluster.put(Namespace, "default", **TERMINATING)
    assert "ContentDeletionFailed" in problems(cluster)
    assert cluster.names(Widget) == ["web"]
    cluster.wait(60)
    assert cluster.names(Widget) == []
    items.clear()
    cluster.wait(2)
    assert cluster.names(Namespace) == []


def test_a_namespace_does_not_wait_for_read_only_aggregated_objects(start):
    cluster = start("namespace")
    serve_aggregated_widgets(cluster, verbs=["get", "list"])
    cluster.put(Namespace, "default", **TERMINATING)
    assert (cluster.names(Namespace), cluster.names(Widget)) == ([], ["web"])
