"""What a write of a pod or a workload stores, owns and warns about, in each release."""

import copy

import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery.errors import Invalid
from pybernetes.machinery.releases import Release
from pybernetes.schema.normalise import normalise
from pybernetes.services.apiserver.core.resources import pods
from pybernetes.services.apiserver.writing.preparing import Options, Preparer
from tests.support.writes import CONTAINER, NOW, pod_template, served_in

LABELS = {"app": "web"}
SELECTOR = {"matchLabels": LABELS}
GROUPS = {"Job": "batch", "Pod": "", "ReplicationController": ""}
NAMELESS_SECRET = {"imagePullSecrets": [{}]}


class Writes:
    def __init__(self, kind, minor=36):
        self.served = served_in(Release(minor)).by_kind(GROUPS.get(kind, "apps"), "v1", kind)
        self.preparer = Preparer(FakeClock(), SequentialIds(), Release(minor))

    def create(self, spec, **metadata):
        resource = self.served.resource
        head = {"apiVersion": resource.api_version, "kind": resource.kind}
        obj = copy.deepcopy({**head, "metadata": {"name": "web", **metadata}, "spec": spec})
        assert normalise(self.served.type, obj) == []
        self.preparer.prepare_create(obj, self.served, "default", Options())
        return obj

    def update(self, old, subresource="", **members):
        new = copy.deepcopy(old | members)
        assert normalise(self.served.type, new) == []
        self.preparer.decide_update(self.served, "default", "web", old, new, Options(), subresource)
        return new

    def refusal(self, old, subresource="", **members):
        with pytest.raises(Invalid) as error:
            self.update(old, subresource, **members)
        return [cause.field for cause in error.value.causes]


def owned(obj):
    return obj["metadata"]["managedFields"][0]["fieldsV1"]


def job(**spec):
    return {"template": pod_template(restartPolicy="Never"), **spec}


def test_a_job_gets_the_generated_labels_only_if_it_has_no_labels():
    jobs = Writes("Job")
    assert jobs.create(job(), labels=LABELS)["metadata"]["labels"] == LABELS
    assert jobs.create(job(), name="", generateName="web-")["metadata"]["labels"] == LABELS
    stored = jobs.create(job())
    labels = stored["spec"]["template"]["metadata"]["labels"]
    assert (stored["metadata"]["labels"], len(labels)) == (labels, 5)
    bare = jobs.update(stored, "status", metadata={"name": "web"}, spec={})
    assert bare["metadata"]["labels"] == labels


@pytest.mark.parametrize(("minor", "field"), [(34, "spec.template"), (36, "spec.template.spec")])
def test_a_suspended_job_keeps_its_pod_spec(minor, field):
    jobs = Writes("Job", minor)
    old = jobs.create(job(suspend=True))
    spec = copy.deepcopy(old["spec"])
    spec["template"]["spec"]["hostname"] = "new"
    assert jobs.refusal(old, spec=spec) == [field]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
@pytest.mark.parametrize("status", [{}, {"collisionCount": 1}])
def test_a_collision_count_never_decreases(kind, status):
    writes = Writes(kind)
    old = writes.create({"selector": SELECTOR, "template": pod_template()})
    old = writes.update(old, "status", status={"collisionCount": 2})
    assert writes.refusal(old, "status", status=status) == ["status.collisionCount"]


def test_the_creator_of_a_daemon_set_manages_its_template_generation():
    created = Writes("DaemonSet").create({"selector": SELECTOR, "template": pod_template()})
    fields = owned(created)["f:metadata"]["f:annotations"]
    assert "f:deprecated.daemonset.template.generation" in fields


def test_an_unused_rolling_update_of_a_daemon_set_defaults_to_zeros():
    strategy = {"type": "OnDelete", "rollingUpdate": {}}
    spec = {"selector": SELECTOR, "template": pod_template(), "updateStrategy": strategy}
    stored = Writes("DaemonSet").create(spec)["spec"]["updateStrategy"]
    assert stored["rollingUpdate"] == {"maxUnavailable": 0, "maxSurge": 0}


def test_scaling_repeats_the_warnings_of_the_template():
    writes = Writes("ReplicaSet")
    old = writes.create({"selector": SELECTOR, "template": pod_template(**NAMELESS_SECRET)})
    new = writes.update(old, spec=old["spec"] | {"replicas": 4})
    (warning,) = writes.preparer.warnings(writes.served, new, old, "scale")
    assert warning.startswith("spec.template.spec.imagePullSecrets[0].name: ")


@pytest.mark.parametrize(
    ("kind", "selector", "count"),
    [("DaemonSet", SELECTOR, 0), ("ReplicationController", LABELS, 1)],
)
def test_which_updates_warn_about_the_template(kind, selector, count):
    writes = Writes(kind)
    old = writes.create({"selector": selector, "template": pod_template(**NAMELESS_SECRET)})
    change = {"template": pod_template()} if count else {"minReadySeconds": 3}
    new = writes.update(old, spec=old["spec"] | change)
    assert len(writes.preparer.warnings(writes.served, new, old)) == count


def test_each_update_of_a_stateful_set_warns_about_its_history_limit():
    writes = Writes("StatefulSet")
    spec = {"selector": SELECTOR, "template": pod_template()}
    old = writes.create(spec | {"revisionHistoryLimit": -1})
    (warning,) = writes.preparer.warnings(writes.served, writes.update(old), old)
    assert warning.startswith("spec.revisionHistoryLimit: ")


def test_two_pod_ips_of_which_one_is_invalid_have_three_errors():
    writes = Writes("Pod")
    status = {"podIPs": [{"ip": "192.0.2.1"}, {"ip": "none"}]}
    fields = writes.refusal(writes.create({"containers": [CONTAINER]}), "status", status=status)
    assert fields == ["status.podIPs[1]", "status.podIPs", "status.podIPs"]


def test_a_gated_pod_may_not_gain_an_empty_affinity():
    writes = Writes("Pod")
    pod = writes.create({"containers": [CONTAINER], "schedulingGates": [{"name": "wait"}]})
    assert writes.refusal(pod, spec=pod["spec"] | {"affinity": {}}) == ["spec"]


def test_duplicate_list_items_are_managed_as_one_field():
    variables = [{"name": "A", "value": "1"}, {"name": "A", "value": "2"}]
    pod = Writes("Pod").create({"containers": [{**CONTAINER, "env": variables}]})
    (container,) = owned(pod)["f:spec"]["f:containers"].values()
    assert container["f:env"] == {".": {}, 'k:{"name":"A"}': {}}


def test_default_pod_level_requests_have_a_manager_and_do_not_change_an_older_pod():
    writes = Writes("Pod")
    pod = writes.create({"containers": [CONTAINER], "resources": {"limits": {"cpu": "2"}}})
    assert "f:requests" in owned(pod)["f:spec"]["f:resources"]
    del pod["spec"]["resources"]["requests"]
    assert writes.update(pod)["spec"] == pod["spec"]


def sized(name, **limits):
    return {**CONTAINER, "name": name, "resources": {"limits": limits}}


@pytest.mark.parametrize(
    ("containers", "given", "requests", "limits"),
    [
        (
            [sized("a", cpu="500m", memory="1Gi")],
            {"cpu": "1"},
            *[{"cpu": "1", "memory": "1Gi"}] * 2,
        ),
        ([sized("a", cpu="2"), sized("b", cpu="1")], {"cpu": "4"}, {"cpu": "4"}, {"cpu": "4"}),
        ([sized("a", cpu="2"), sized("b")], {"memory": "1Gi"}, {"cpu": "2", "memory": "1Gi"}, None),
    ],
)
def test_1_37_derives_pod_level_limits_that_every_container_has(
    containers, given, requests, limits
):
    pod = Writes("Pod", 37).create({"containers": containers, "resources": {"requests": given}})
    resources = pod["spec"]["resources"]
    assert (resources["requests"], resources.get("limits")) == (requests, limits)
    assert owned(pod)["f:spec"]["f:resources"].keys() == {".", "f:requests"}


@pytest.mark.parametrize("subresource", ["", "resize"])
def test_1_37_keeps_pod_level_resources_that_an_update_omits(subresource):
    writes = Writes("Pod", 37)
    pod = writes.create({"containers": [CONTAINER], "resources": {"limits": {"cpu": "2"}}})
    spec = {key: value for key, value in pod["spec"].items() if key != "resources"}
    assert writes.update(pod, subresource, spec=spec)["spec"] == pod["spec"]


@pytest.mark.parametrize("subresource", ["", "resize"])
def test_1_37_does_not_change_a_pod_of_1_36(subresource):
    size = {"cpu": "1", "memory": "1Gi"}
    spec = {"containers": [sized("a", **size)], "resources": {"requests": size}}
    pod = Writes("Pod").create(spec)
    assert Writes("Pod", 37).update(pod, subresource)["spec"] == pod["spec"]


def test_1_34_refuses_any_resize_of_a_pod_with_pod_level_resources():
    writes = Writes("Pod", 34)
    pod = writes.create({"containers": [CONTAINER], "resources": {"limits": {"cpu": "2"}}})
    assert writes.refusal(pod, "resize") == ["[]"]


def test_a_resize_needs_a_node_that_reports_resources_but_no_running_pod():
    writes = Writes("Pod")
    pod = writes.create({"containers": [CONTAINER]})
    pod["status"]["phase"] = "Failed"
    assert writes.update(pod, "resize")["spec"] == pod["spec"]
    pod["status"]["containerStatuses"] = [{"name": CONTAINER["name"], "state": {"running": {}}}]
    assert writes.refusal(pod, "resize") == ["spec"]


def test_1_34_drops_a_lifecycle_that_has_only_a_stop_signal():
    container = {**CONTAINER, "lifecycle": {"stopSignal": "SIGINT"}}
    pod = Writes("Pod", 34).create({"containers": [container]})
    assert "lifecycle" not in pod["spec"]["containers"][0]


@pytest.mark.parametrize(("minor", "is_later"), [(34, False), (35, True)])
def test_a_binding_sets_labels_and_ends_a_nomination_from_1_35_on(minor, is_later):
    pod = {"metadata": {"name": "web"}, "status": {"nominatedNodeName": "one"}}
    binding = {"metadata": {"labels": LABELS}, "target": {"name": "one"}}
    bound = pods.bind(pod, binding, NOW, Release(minor))
    assert ("labels" in bound["metadata"]) is is_later
    assert ("nominatedNodeName" not in bound["status"]) is is_later
