"""Faults that come from the number of nodes, or from their sharing one machine."""

import json

import pytest

from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.python_image import IMAGE, provide_python_image
from tests.support.waiting import until

from .test_why_advice import LABELS, command_of, findings, workload

pytestmark = [
    pytest.mark.needs("root", "ip", "nft", "kubectl", "busybox"),
    pytest.mark.timeout(400),
]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    data_dir = tmp_path_factory.mktemp("nodes") / "data"
    with own_network():
        run("ip", "link", "set", "lo", "up")
        instance = LocalCluster(data_dir, nodes=2)
        # With an API address, the nodes share the machine's ports, as they do on Docker.
        instance.up("--api-address=127.0.0.2")
        with running(instance) as cluster:
            provide_python_image(cluster)
            yield cluster


def create(cluster, namespace, obj):
    cluster.kubectl("create", "namespace", namespace)
    cluster.kubectl("-n", namespace, "apply", "-f-", stdin=json.dumps(obj))


def reasons(cluster, namespace):
    return [each["reason"] for each in findings(cluster, namespace)]


def exporter(address):
    container = {
        "image": IMAGE,
        "command": ["busybox", "httpd", "-f", "-p", f"{address}:9100"],
        "env": [{"name": "HOST_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.hostIP"}}}],
        "ports": [{"containerPort": 9100}],
        "readinessProbe": {"tcpSocket": {"port": 9100}, "periodSeconds": 1},
    }
    return workload("DaemonSet", container, {"hostNetwork": True})


def test_host_network_pods_conflict_until_each_listens_on_its_nodes_address(cluster):
    create(cluster, "ports", exporter("0.0.0.0"))
    until(lambda: reasons(cluster, "ports"), ["HostPortShared"])
    cluster.kubectl("-n", "ports", "apply", "-f-", stdin=json.dumps(exporter("$(HOST_IP)")))
    cluster.kubectl("-n", "ports", "delete", "pods", "--all")
    cluster.kubectl("-n", "ports", "rollout", "status", "daemonset/web", "--timeout=120s")
    until(lambda: reasons(cluster, "ports"), [])


def test_the_advised_number_of_nodes_satisfies_anti_affinity(cluster):
    term = {"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": LABELS}}
    affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    create(cluster, "apart", workload("StatefulSet", (), {"affinity": affinity}, replicas=3))
    until(lambda: reasons(cluster, "apart"), ["Unschedulable"])
    [finding] = findings(cluster, "apart")
    assert finding["next"].endswith(" --nodes 3")
    run("sh", "-c", command_of(finding["next"]), env=cluster.environment)
    cluster.kubectl("-n", "apart", "rollout", "status", "statefulset/web", "--timeout=120s")
