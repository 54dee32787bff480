"""hostNetwork pods on the nodes of one machine, and similar failures with other causes."""

import pytest

from pybernetes.contracts.node_agents import OWN_NETWORK
from pybernetes.diagnosis.evidence import with_log
from tests.support.scenes import Scene, brief, condition, crashing, exited, running

SHARED = ["error HostPortShared Pod/exporter-2"]
CRASHES = ["error CrashLoopBackOff Pod/exporter-2"]
IN_USE = ["listen tcp 0.0.0.0:9100: bind: address already in use"]


def add_node(scene, name, boot="boot", address="192.0.2.1", **more):
    status = {
        "conditions": [condition("Ready", "True")],
        "nodeInfo": {"bootID": boot},
        "addresses": [{"type": "ExternalIP", "address": address}],
    }
    scene.add("Node", name, status=status, **more)


def add_pod(scene, number, status=None, port=9100, protocol="TCP", has_host_network=True, **more):
    scene.pod(
        f"exporter-{number}",
        status,
        container={"ports": [{"containerPort": port, "protocol": protocol}], **more},
        spec={"nodeName": f"node-{number}", "hostNetwork": has_host_network},
    )


def findings(status, *, node=(), other=(), **own):
    scene = Scene()
    add_node(scene, "node-1", **dict(node))
    add_node(scene, "node-2")
    add_pod(scene, 1, **dict(other))
    add_pod(scene, 2, status, **own)
    return scene.everything()


def test_the_pod_that_has_the_port_is_named():
    [finding] = findings(crashing())
    assert brief([finding]) == SHARED
    assert finding.evidence[0] == "Pod shop/exporter-1 has that port on node node-1."
    assert with_log(finding, IN_USE).steps == finding.steps


def test_pods_that_listen_on_their_nodes_ip_are_blamed_only_by_their_log():
    env = [{"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}]
    own_address = {"env": env, "args": ["--listen=$(HOST_IP):9100"]}
    [finding] = findings(crashing(), other=own_address, **own_address)
    assert brief([finding]) == CRASHES
    assert "share its ports" in with_log(finding, IN_USE).evidence[-1]
    assert brief(findings(crashing(), **own_address)) == SHARED  # the old pod of a rollout
    assert brief(findings(crashing(), env=env, other={"env": env})) == SHARED


def test_a_pod_that_looks_ready_after_one_restart_is_reported():
    status = {"state": running(1), "lastState": exited(1), "restartCount": 1, "ready": True}
    [finding] = findings(status)
    assert brief([finding]) == SHARED
    assert "the other pod may be answering its probes" in finding.evidence[-1]


@pytest.mark.parametrize(
    "difference",
    [
        {"node": {"boot": "other"}},
        {"node": {"address": "192.0.2.2"}},
        {"other": {"port": 9101}},
        {"other": {"protocol": "UDP"}},
        {"other": {"has_host_network": False}},
        {"other": {"status": {"state": running(0), "ready": True}}},
        {"has_host_network": False},
    ],
)
def test_a_pod_that_cannot_have_taken_the_port_is_not_blamed(difference):
    assert brief(findings(crashing(), **difference)) == CRASHES


@pytest.mark.parametrize("status", [crashing(lasted=60), crashing(139), crashing(127)])
def test_a_late_exit_a_signal_or_a_missing_command_has_another_cause(status):
    assert brief(findings(status)) == CRASHES


@pytest.mark.parametrize(
    ("has_host_network", "log", "is_named"),
    [(True, IN_USE, True), (True, ["no such flag"], False), (False, IN_USE, False)],
)
def test_the_log_shows_a_conflict_on_an_undeclared_port(has_host_network, log, is_named):
    [finding] = findings(crashing(), port=1, has_host_network=has_host_network)
    assert ("hostNetwork" in with_log(finding, log).evidence[-1]) == is_named


def test_nodes_with_their_own_networks_share_no_ports():
    scene = Scene()
    for name in ("node-1", "node-2"):
        add_node(scene, name, meta={"annotations": {OWN_NETWORK: "true"}})
    add_pod(scene, 1)
    add_pod(scene, 2, crashing())
    [finding] = scene.everything()
    assert brief([finding]) == CRASHES
    assert with_log(finding, IN_USE).steps == finding.steps
