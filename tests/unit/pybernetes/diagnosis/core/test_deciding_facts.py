"""The advice names the fact that decides, and can help."""

import msgspec
import pytest

from pybernetes.api.core_v1 import Event
from pybernetes.diagnosis.core.findings import Ref
from pybernetes.diagnosis.core.snapshot import WebhookFailure
from tests.support.scenes import Scene, ago, brief, condition, tree, waiting

NO_SELECTOR = "node(s) didn't match Pod's node affinity/selector"


def unschedulable(scene, reason, **options):
    message = f"0/2 nodes are available: 2 {reason}."
    scene.pending("web", condition("PodScheduled", "False", message=message), **options)
    [finding] = scene.everything()
    return finding


@pytest.mark.parametrize(
    ("name", "request_", "largest", "advice"),
    [
        ("cpu", "100", "4", "(100 means whole CPUs; 100m means thousandths)"),
        ("cpu", "3500m", "4", "Unless you add nodes"),
        ("memory", "64G", "8Gi", "No node is large enough"),
        ("example.com/gpu", "1", "0", "No node is large enough"),
    ],
)
def test_a_request_is_compared_with_the_largest_node(name, request_, largest, advice):
    scene = Scene()
    for node, cpu in (("a", "2"), ("b", "4")):
        status = {"allocatable": {"cpu": cpu, "memory": "8Gi"}}
        scene.add("Node", node, status=status | {"conditions": [condition("Ready", "True")]})
    container = {"resources": {"requests": {name: request_}}}
    finding = unschedulable(scene, f"Insufficient {name}", container=container)
    fact = f"The pod requests {name}: {request_}; the largest node has {largest}."
    assert finding.evidence[1] == fact
    assert advice in finding.next


@pytest.mark.parametrize(
    ("spec", "advice"),
    [
        ({}, "kubectl label node/c pool=build"),
        ({"tolerations": [{"operator": "Exists"}]}, "kubectl label node/a pool=build"),
        ({"nodeSelector": {"pool": "build", "disk": "ssd"}}, "kubectl label node/d pool=build"),
        ({"nodeSelector": {"pool": "build", "disk": "tape"}}, "no node would accept it either"),
    ],
)
def test_the_node_to_label_can_run_the_pod(spec, advice):
    scene = Scene()
    scene.node("a", spec={"taints": [{"key": "control-plane", "effect": "NoSchedule"}]})
    scene.node("b", spec={"unschedulable": True})
    scene.node("c")
    scene.node("d", meta={"labels": {"disk": "ssd"}})
    finding = unschedulable(scene, NO_SELECTOR, spec={"nodeSelector": {"pool": "build"}} | spec)
    assert advice in finding.next


@pytest.mark.parametrize(
    ("reason", "message", "advice"),
    [
        ("ErrImageNeverPull", "not present", "pybernetes load web:1"),
        ("CreateContainerConfigError", "has runAsNonRoot and image will run as root", "runAsUser"),
        ("RunContainerError", 'exec: "echo hi": No such file or directory', "Make each word"),
        ("RunContainerError", 'exec: "echo hi": executable file not found', "Make each word"),
        ("RunContainerError", "permission denied", "Correct the container's command"),
    ],
)
def test_a_container_that_cannot_start_gets_specific_advice(reason, message, advice):
    scene = Scene()
    scene.pod("web", {"state": waiting(reason, message)}, container={"command": ["echo hi"]})
    [finding] = scene.everything()
    assert finding.reason == reason
    assert advice in finding.next


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        ("False", ["error Failed Run/build"]),
        ("Unknown", ["warning Waiting Run/build"]),
        ("True", []),
    ],
)
def test_succeeded_is_unknown_while_an_object_runs(status, expected):
    run = tree("Run", "build", status={"conditions": [condition("Succeeded", status, "Failed")]})
    ref = Ref("runs.example.com", "Run", "default", "build")
    assert brief(Scene().explain_other(ref, run)) == expected


@pytest.mark.parametrize(
    ("failed_s", "ready_s", "version", "policy", "severities"),
    [
        (10, 60, "7", "Fail", ["error"]),
        (10, 60, "7", "Ignore", ["warning"]),
        (10, 5, "7", "Fail", []),
        (10, 60, "8", "Fail", []),
        (3000, 3600, "7", "Fail", []),
    ],
    ids=["failing", "ignored", "became ready", "reconfigured", "long ago"],
)
def test_a_failed_webhook_call_counts_until_it_may_be_repaired(
    failed_s, ready_s, version, policy, severities
):
    scene = Scene()
    kind = "MutatingWebhookConfiguration"
    involved = {"kind": kind, "name": "runs", "resourceVersion": "7", "fieldPath": "webhooks{a.b}"}
    event = {"involvedObject": involved, "lastTimestamp": ago(failed_s)}
    event["related"] = {"kind": "Run", "namespace": "default"}
    service = {"service": {"namespace": "shop", "name": "hook"}}
    webhook = {"name": "a.b", "failurePolicy": policy, "clientConfig": service}
    configuration = {"metadata": {"resourceVersion": version}, "webhooks": [webhook]}
    pods = [scene.pod("hook", age=ready_s)]
    failure = WebhookFailure(msgspec.convert(event, Event), configuration, pods)
    scene.snapshot.webhook_failures = [failure]
    chain = f"{kind}/runs Service/hook"
    assert brief(scene.everything()) == [f"{x} WebhookUnreachable {chain}" for x in severities]
    ref = Ref("runs.example.com", "Run", "default", "build")
    about_run = scene.explain_other(ref, tree("Run", "build"))
    assert brief(about_run) == [f"{x} WebhookUnreachable Run/build {chain}" for x in severities]
