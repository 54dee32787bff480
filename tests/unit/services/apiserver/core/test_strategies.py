"""The strategy of each kind, applied after schema normalisation as the API server does."""

import copy
from typing import Any

import pytest

from pybernetes.machinery.errors import Conflict, Invalid
from pybernetes.machinery.resource import Resource
from pybernetes.services.apiserver.core import strategies
from pybernetes.services.apiserver.core.resource import Context
from pybernetes.services.apiserver.core.resources import pods, services
from pybernetes.services.apiserver.core.writing import convert, validation
from tests.support.writes import CONTAINER, NOW, create, pod_template, update

Tree = dict[str, Any]


def causes(caught: pytest.ExceptionInfo[Invalid]) -> dict[str, str]:
    return {cause.field: cause.message for cause in caught.value.causes}


def deployment(**spec: Any) -> Tree:
    base = {"selector": {"matchLabels": {"app": "web"}}, "template": pod_template()}
    return create("Deployment", "apps/v1", spec={**base, **spec})


def pod(**spec: Any) -> Tree:
    return create("Pod", spec={"containers": [dict(CONTAINER)], **spec})


def service(**spec: Any) -> Tree:
    base = {"selector": {"app": "web"}, "ports": [{"port": 80}]}
    return create("Service", spec={**base, **spec})


def test_a_deployment_gets_its_defaults() -> None:
    obj = deployment()
    assert obj["metadata"]["generation"] == 1
    assert obj["spec"]["replicas"] == 1
    assert obj["spec"]["strategy"] == {
        "type": "RollingUpdate",
        "rollingUpdate": {"maxUnavailable": "25%", "maxSurge": "25%"},
    }
    container = obj["spec"]["template"]["spec"]["containers"][0]
    assert container["imagePullPolicy"] == "IfNotPresent"
    assert obj["status"] == {}


def test_negative_replicas_have_kubernetes_error_message() -> None:
    with pytest.raises(Invalid) as caught:
        deployment(replicas=-1)
    assert caught.value.message == (
        'Deployment.apps "web" is invalid: spec.replicas: Invalid value: -1: '
        "must be greater than or equal to 0"
    )


def test_a_deployments_selector_must_match_its_template() -> None:
    with pytest.raises(Invalid, match="`selector` does not match template `labels`"):
        deployment(selector={"matchLabels": {"app": "db"}})


def test_max_surge_and_max_unavailable_cannot_both_be_zero() -> None:
    stuck = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 0, "maxUnavailable": 0}}
    with pytest.raises(Invalid, match="may not be 0 when `maxSurge` is 0"):
        deployment(strategy=stuck)


def test_service_cidr_status_update_ignores_label_changes() -> None:
    def label(obj: Tree) -> None:
        obj["metadata"]["labels"] = {"a": "b"}

    ranges = create("ServiceCIDR", "networking.k8s.io/v1", spec={"cidrs": ["10.0.0.0/24"]})
    assert "labels" not in update(ranges, label, subresource="status")["metadata"]
    assert update(ranges, label)["metadata"]["labels"] == {"a": "b"}
    assert update(pod(), label, subresource="status")["metadata"]["labels"] == {"a": "b"}


def test_only_a_spec_change_increments_the_generation() -> None:
    old = deployment()
    assert update(old, lambda new: None)["metadata"]["generation"] == 1
    scaled = update(old, lambda new: new["spec"].update(replicas=5))
    assert scaled["metadata"]["generation"] == 2
    reported = update(old, lambda new: new.update(status={"replicas": 1}), subresource="status")
    assert reported["metadata"]["generation"] == 1


def test_spec_and_status_are_written_through_their_own_endpoints() -> None:
    def change(new: Tree) -> None:
        new["spec"]["replicas"] = 7
        new["status"] = {"replicas": 7}

    old = deployment()
    by_main = update(old, change)
    assert (by_main["spec"]["replicas"], by_main["status"]) == (7, {})
    by_status = update(old, change, subresource="status")
    assert (by_status["spec"]["replicas"], by_status["status"]["replicas"]) == (1, 7)


def test_deployment_selector_is_immutable() -> None:
    def change(new: Tree) -> None:
        new["spec"]["selector"]["matchLabels"] = {"app": "web", "x": "y"}
        new["spec"]["template"]["metadata"]["labels"] = {"app": "web", "x": "y"}

    with pytest.raises(Invalid) as caught:
        update(deployment(), change)
    assert causes(caught)["spec.selector"].endswith(": field is immutable")


def test_a_new_pod_is_pending() -> None:
    obj = pod()
    spec = obj["spec"]
    assert "serviceAccountName" not in spec  # the ServiceAccount admission plugin sets it
    assert spec["enableServiceLinks"] is True
    assert obj["status"] == {"phase": "Pending", "qosClass": "BestEffort"}


def test_requests_default_to_limits_and_set_the_qos_class() -> None:
    limits = {"cpu": "0.5", "memory": "64Mi"}
    obj = pod(containers=[{**CONTAINER, "resources": {"limits": limits}}])
    assert obj["spec"]["containers"][0]["resources"]["requests"] == {
        "cpu": "500m",
        "memory": "64Mi",
    }
    assert obj["status"]["qosClass"] == "Guaranteed"
    burst = pod(containers=[{**CONTAINER, "resources": {"requests": {"cpu": "1"}}}])
    assert burst["status"]["qosClass"] == "Burstable"


@pytest.mark.parametrize(
    ("image", "policy"),
    [
        ("nginx", "Always"),
        ("nginx:latest", "Always"),
        ("nginx:1.25", "IfNotPresent"),
        ("registry:5000/nginx", "Always"),
        ("nginx@sha256:abc", "IfNotPresent"),
        (f"nginx:latest@sha512:{'a' * 128}", "Always"),
        ("my_host.com/nginx", "Always"),
        ("${IMAGE}", "IfNotPresent"),
        ("org/App:latest", "IfNotPresent"),
    ],
)
def test_pull_policy_defaults_to_always_for_latest_or_no_tag(image: str, policy: str) -> None:
    obj = pod(containers=[{"name": "c", "image": image}])
    assert obj["spec"]["containers"][0]["imagePullPolicy"] == policy


@pytest.mark.parametrize(
    ("spec", "field", "message"),
    [
        ({"containers": []}, "spec.containers", "Required value"),
        ({"containers": [{"name": "c"}]}, "spec.containers[0].image", "Required value"),
        (
            {"containers": [CONTAINER, CONTAINER]},
            "spec.containers[1].name",
            'Duplicate value: "c"',
        ),
        (
            {"containers": [{**CONTAINER, "volumeMounts": [{"name": "v", "mountPath": "/v"}]}]},
            "spec.containers[0].volumeMounts[0].name",
            'Not found: "v"',
        ),
        (
            {"containers": [{**CONTAINER, "readinessProbe": {"periodSeconds": 1}}]},
            "spec.containers[0].readinessProbe",
            "Required value: must specify a handler type",
        ),
        (
            {
                "containers": [
                    {
                        **CONTAINER,
                        "resources": {"requests": {"cpu": "2"}, "limits": {"cpu": "1"}},
                    }
                ]
            },
            "spec.containers[0].resources.requests",
            'Invalid value: "2": must be less than or equal to cpu limit of 1',
        ),
        (
            {"containers": [{**CONTAINER, "ports": [{"containerPort": 70000}]}]},
            "spec.containers[0].ports[0].containerPort",
            "Invalid value: 70000: must be between 1 and 65535, inclusive",
        ),
        (
            {"restartPolicy": "Sometimes"},
            "spec.restartPolicy",
            'Unsupported value: "Sometimes": supported values: "Always", "OnFailure", "Never"',
        ),
    ],
)
def test_invalid_pod_is_rejected_with_the_field_path(spec: Tree, field: str, message: str) -> None:
    with pytest.raises(Invalid) as caught:
        pod(**copy.deepcopy(spec))
    assert causes(caught) == {field: message}


def test_pod_replace_keeps_the_priority_set_by_admission() -> None:
    def drop_priority(new: Tree) -> None:
        for key in ("priority", "preemptionPolicy"):
            del new["spec"][key]

    old = pod(preemptionPolicy="Never", priority=7)
    assert update(old, drop_priority) == old


def test_pod_update_may_change_the_image_and_add_tolerations() -> None:
    old = pod(tolerations=[{"key": "b", "operator": "Exists"}])

    def image(new: Tree) -> None:
        new["spec"]["containers"][0]["image"] = "nginx:1.26"

    def toleration(new: Tree) -> None:
        new["spec"]["tolerations"].append({"key": "a", "operator": "Exists"})

    assert update(old, image)["metadata"]["generation"] == 2
    update(old, toleration)
    with pytest.raises(Invalid, match="pod updates may not change fields other than"):
        update(old, lambda new: new["spec"].update(nodeName="n1"))
    with pytest.raises(Invalid, match="existing toleration can not be modified"):
        update(old, lambda new: new["spec"].update(tolerations=[]))


def test_pod_ip_is_mirrored_into_pod_ips() -> None:
    reported = update(
        pod(),
        lambda new: new.update(status={"phase": "Running", "podIP": "10.0.0.1"}),
        subresource="status",
    )
    assert reported["status"] == {
        "phase": "Running",
        "qosClass": "BestEffort",
        "podIP": "10.0.0.1",
        "podIPs": [{"ip": "10.0.0.1"}],
    }


def test_status_update_keeps_observed_generation_if_omitted() -> None:
    def report(*conditions: Tree, **observed: int) -> Tree:
        return {"phase": "Running", "conditions": list(conditions), **observed}

    ready = {"type": "Ready", "status": "True"}
    observed_ready = {**ready, "observedGeneration": 2}
    old = update(
        pod(),
        lambda new: new.update(status=report(observed_ready, observedGeneration=3)),
        subresource="status",
    )
    other = {"type": "PodScheduled", "status": "True"}
    status = update(old, lambda new: new.update(status=report(other, ready)), subresource="status")[
        "status"
    ]
    assert status["observedGeneration"] == 3
    assert status["conditions"] == [other, observed_ready]
    newer = {**ready, "observedGeneration": 4}
    status = update(
        old,
        lambda new: new.update(status=report(newer, observedGeneration=5)),
        subresource="status",
    )["status"]
    assert (status["observedGeneration"], status["conditions"]) == (5, [newer])


def test_service_account_keeps_only_the_names_of_its_secrets() -> None:
    secret = {"name": "key", "namespace": "other", "kind": "Secret"}
    account = create("ServiceAccount", secrets=[secret])
    assert account["secrets"] == [{"name": "key"}]
    assert update(account, lambda new: new.update(secrets=[secret])) == account


def test_priority_class_update_does_not_increment_the_generation() -> None:
    old = create("PriorityClass", "scheduling.k8s.io/v1", value=7)
    changed = update(old, lambda new: new.update(description="of little use"))
    assert (old["metadata"]["generation"], changed["metadata"]["generation"]) == (1, 1)


def test_a_pod_is_bound_once() -> None:
    binding = {"metadata": {"name": "web"}, "target": {"kind": "Node", "name": "n1"}}
    bound = pods.bind(pod(), binding, NOW)
    assert bound["spec"]["nodeName"] == "n1"
    assert bound["status"]["conditions"] == [
        {"type": "PodScheduled", "status": "True", "lastTransitionTime": "2026-01-02T03:04:05Z"}
    ]
    with pytest.raises(Conflict, match='pod web is already assigned to node "n1"'):
        pods.bind(bound, binding, NOW)


@pytest.mark.parametrize("key", ["uid", "resourceVersion"])
def test_binding_of_another_pod_or_version_is_refused(key: str) -> None:
    current = pod()
    current["metadata"][key] = "2"
    target = {"target": {"name": "n1"}}
    assert pods.bind(current, {"metadata": {key: "2"}, **target}, NOW)["spec"]["nodeName"] == "n1"
    with pytest.raises(Conflict, match=r"Precondition failed|has been modified"):
        pods.bind(current, {"metadata": {key: "1"}, **target}, NOW)


def test_pods_are_selected_by_node_and_phase() -> None:
    fields = strategies.for_resource("", "pods").selectable_fields(pod())
    assert fields["spec.nodeName"] == ""
    assert fields["status.phase"] == "Pending"
    assert fields["spec.hostNetwork"] == "false"
    assert fields["metadata.namespace"] == "default"


def test_service_update_keeps_allocated_cluster_ip_and_node_port() -> None:
    old = service(type="NodePort")
    assert old["spec"]["ports"] == [{"port": 80, "protocol": "TCP", "targetPort": 80}]
    assert old["spec"]["externalTrafficPolicy"] == "Cluster"
    assert services.needs_cluster_ip(old)
    services.set_cluster_ip(old, "10.96.0.7")
    for port in services.ports_without_node_port(old):
        port["nodePort"] = 30080

    def drop_allocations(new: Tree) -> None:
        for key in ("clusterIP", "clusterIPs"):
            del new["spec"][key]
        new["spec"]["ports"] = [{"port": 80, "targetPort": 8080}]

    updated = update(old, drop_allocations)
    assert updated["spec"]["clusterIPs"] == ["10.96.0.7"]
    assert updated["spec"]["ports"][0]["nodePort"] == 30080
    cluster_ip_service = update(old, lambda new: new["spec"].update(type="ClusterIP"))
    assert services.node_ports(cluster_ip_service) == []
    with pytest.raises(Invalid, match="may not change once set"):
        update(old, lambda new: services.set_cluster_ip(new, "10.96.0.8"))


def test_a_headless_service_needs_no_address_and_no_ports() -> None:
    headless = service(clusterIP="None", ports=[])
    assert not services.needs_cluster_ip(headless)
    assert headless["spec"]["clusterIPs"] == ["None"]


@pytest.mark.parametrize(
    ("spec", "field", "message"),
    [
        ({"ports": []}, "spec.ports", "Required value"),
        (
            {"ports": [{"port": 80}, {"port": 81, "name": "b"}]},
            "spec.ports[0].name",
            "Required value",
        ),
        (
            {"ports": [{"port": 80, "nodePort": 30000}]},
            "spec.ports[0].nodePort",
            "Forbidden: may not be used when `type` is 'ClusterIP'",
        ),
        (
            {"clusterIP": "here"},
            "spec.clusterIPs[0]",
            'Invalid value: "here": must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)',
        ),
        ({"type": "ExternalName"}, "spec.externalName", "Required value"),
    ],
)
def test_invalid_service_is_rejected_with_the_field_path(
    spec: Tree, field: str, message: str
) -> None:
    with pytest.raises(Invalid) as caught:
        service(**spec)
    assert causes(caught) == {field: message}


def test_secret_string_data_is_merged_into_data() -> None:
    obj = create("Secret", stringData={"password": "x"}, data={"user": "eQ=="})
    assert obj["data"] == {"user": "eQ==", "password": "eA=="}
    assert obj["type"] == "Opaque"
    assert "stringData" not in obj


def test_immutable_config_map_and_invalid_key_are_rejected() -> None:
    old = create("ConfigMap", data={"a": "1"}, immutable=True)
    with pytest.raises(Invalid, match="field is immutable when `immutable` is set"):
        update(old, lambda new: new["data"].update(a="2"))
    with pytest.raises(Invalid, match="a valid config key must consist of"):
        create("ConfigMap", data={"a b": "1"})


def test_namespace_gets_its_name_label_and_finalizer() -> None:
    obj = create("Namespace", name="team")
    assert obj["metadata"]["labels"] == {"kubernetes.io/metadata.name": "team"}
    assert obj["spec"] == {"finalizers": ["kubernetes"]}
    assert obj["status"] == {"phase": "Active"}
    updated = update(obj, lambda new: new["spec"].update(finalizers=[]))
    assert updated["spec"]["finalizers"] == ["kubernetes"]
    done = update(obj, lambda new: new["spec"].update(finalizers=[]), subresource="finalize")
    assert done["spec"] == {}


def test_a_node_registers_with_its_status() -> None:
    obj = create("Node", status={"capacity": {"cpu": "2", "memory": "1Gi"}})
    assert obj["status"]["allocatable"] == {"cpu": "2", "memory": "1Gi"}
    with pytest.raises(Invalid) as caught:
        create("Node", spec={"taints": [{"key": "a", "effect": "Maybe"}]})
    assert "metadata.taints[0].effect" in causes(caught)


def test_a_job_selects_its_own_pods_only() -> None:
    obj = create("Job", "batch/v1", spec={"template": pod_template(restartPolicy="Never")})
    uid = obj["metadata"]["uid"]
    assert obj["spec"]["selector"] == {"matchLabels": {"batch.kubernetes.io/controller-uid": uid}}
    assert obj["spec"]["template"]["metadata"]["labels"]["job-name"] == "web"
    assert (obj["spec"]["completions"], obj["spec"]["backoffLimit"]) == (1, 6)
    with pytest.raises(Invalid, match="restartPolicy: Required value: valid values"):
        create("Job", "batch/v1", spec={"template": pod_template(restartPolicy="Always")})


def test_endpoint_slice_addresses_must_match_address_type() -> None:
    with pytest.raises(Invalid) as caught:
        create(
            "EndpointSlice",
            "discovery.k8s.io/v1",
            addressType="IPv4",
            endpoints=[{"addresses": ["2001:db8::1"]}],
        )
    assert causes(caught) == {
        "endpoints[0].addresses": 'Invalid value: "2001:db8::1": must be an IPv4 address'
    }


def test_role_binding_role_ref_is_immutable() -> None:
    old = create(
        "RoleBinding",
        "rbac.authorization.k8s.io/v1",
        name="team:devs",
        roleRef={"kind": "Role", "name": "a"},
        subjects=[{"kind": "User", "name": "u"}],
    )
    assert old["subjects"][0]["apiGroup"] == "rbac.authorization.k8s.io"
    with pytest.raises(Invalid, match="cannot change roleRef"):
        update(old, lambda new: new["roleRef"].update(name="b"))


def test_stateful_set_service_name_is_immutable() -> None:
    base = {
        "selector": {"matchLabels": {"app": "web"}},
        "template": pod_template(),
        "serviceName": "web",
    }
    old = create("StatefulSet", "apps/v1", spec=base)
    update(old, lambda new: new["spec"].update(replicas=3))
    with pytest.raises(Invalid, match="updates to statefulset spec for fields other than"):
        update(old, lambda new: new["spec"].update(serviceName="other"))


def test_unknown_resource_gets_the_default_strategy() -> None:
    strategy = strategies.for_resource("example.com", "widgets")
    obj: Tree = {"metadata": {"name": "x"}, "spec": {}}
    strategy.prepare_for_create(obj, Context(now=NOW))
    resource = Resource("example.com", "v1", "Widget", "widgets", True)
    with pytest.raises(Invalid, match=r'Widget.example.com "x" is invalid: metadata.namespace'):
        validation.check_create(obj, resource, strategy)


def test_event_namespace_must_match_its_involved_object() -> None:
    involved = {"kind": "Pod", "name": "web", "namespace": "default"}
    create("Event", involvedObject=involved, reason="Pulled", type="Normal")
    new: Tree = {
        "regarding": involved,
        "reason": "Pulled",
        "type": "Normal",
        "action": "Pulling",
        "note": "x",
        "reportingController": "a.io/kubelet",
        "reportingInstance": "n1",
        "eventTime": "2026-01-01T00:00:00.000000Z",
    }
    event = create("Event", "events.k8s.io/v1", **copy.deepcopy(new))
    fields = strategies.for_resource("events.k8s.io", "events").selectable_fields(event)
    assert fields["regarding.name"] == "web"
    involved["namespace"] = "other"
    with pytest.raises(Invalid, match=r"namespace: Invalid value: \"other\": does not match"):
        create("Event", involvedObject=involved, reason="Pulled", type="Normal")


def test_v1_hpa_is_converted_to_metrics_only_for_storage() -> None:
    obj = create(
        "HorizontalPodAutoscaler",
        "autoscaling/v1",
        spec={"maxReplicas": 3, "scaleTargetRef": {"kind": "ReplicationController", "name": "web"}},
    )
    assert obj["spec"]["minReplicas"] == 1
    assert "metrics" not in obj["spec"]
    assert "metrics" in convert.to_storage(obj, convert.OLD_AUTOSCALERS)["spec"]
