"""DNS resolution and resolver configuration in pods, in a full cluster on each runtime."""

import json
import urllib.request
from typing import Any

import pytest
import yaml

from pybernetes.testing.ports import free_port
from tests.support.local_cluster import LocalCluster

pytestmark = [
    pytest.mark.needs("root"),
]

IMAGE = "python:3.14-slim"
PEER = """
import http.server
http.server.HTTPServer(("", 8080), http.server.SimpleHTTPRequestHandler).serve_forever()
"""
RESOLVE = """
import json, socket, sys, time
def ask(name):
    try:
        return sorted({each[4][0] for each in socket.getaddrinfo(name, 80, socket.AF_INET)})
    except OSError:
        return []
names = sys.argv[1:]
for _ in range(50):
    found = {name: ask(name) for name in names}
    if all(found.values()):
        break
    time.sleep(0.2)
print(json.dumps(found))
"""
API_VERSION = """
import http.client, ssl, sys
tls = ssl.create_default_context(cafile="/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")
api = http.client.HTTPSConnection(sys.argv[1], context=tls)
api.request("GET", "/version")
print(api.getresponse().status)
"""


def put(cluster: LocalCluster, kind: str, name: str, **spec: Any) -> None:
    manifest = {
        "apiVersion": "v1",
        "kind": kind,
        "metadata": {"name": name, "labels": {"app": name}},
    }
    cluster.kubectl("create", "-f", "-", stdin=yaml.safe_dump(manifest | {"spec": spec}))


def container(*command: str, **more: Any) -> dict[str, Any]:
    return {"name": "main", "image": IMAGE, "command": ["python3", "-c", *command]} | more


def run_in_pod(cluster: LocalCluster, name: str, *command: str, **spec: Any) -> str:
    """Run a Python program in a pod to completion and return its logs."""
    put(cluster, "Pod", name, restartPolicy="Never", containers=[container(*command)], **spec)
    condition = "--for=jsonpath={.status.phase}=Succeeded"
    cluster.kubectl("wait", f"pod/{name}", condition, "--timeout=60s")
    return cluster.kubectl("logs", name)


def test_services_and_pods_resolve_by_short_and_full_names(cluster: LocalCluster) -> None:
    ports = [{"port": 80, "targetPort": 8080}]
    put(cluster, "Service", "names", selector={"app": "peer"}, ports=ports)
    put(cluster, "Service", "heads", selector={"app": "peer"}, ports=ports, clusterIP="None")
    port = free_port()
    listening = container(PEER, ports=[{"containerPort": 8080, "hostPort": port}])
    put(cluster, "Pod", "peer", hostname="one", subdomain="heads", containers=[listening])
    cluster.kubectl("wait", "pod/peer", "--for=condition=Ready", "--timeout=60s")
    service = cluster.kubectl("get", "service", "names", "-o=jsonpath={.spec.clusterIP}")
    pod = cluster.kubectl("get", "pod", "peer", "-o=jsonpath={.status.podIP}")
    suffixes = ("", ".default", ".default.svc", ".default.svc.cluster.local")
    expected = {f"names{each}": [service] for each in suffixes}
    expected |= {f"{name}{each}": [pod] for name in ("heads", "one.heads") for each in suffixes}
    assert json.loads(run_in_pod(cluster, "asker", RESOLVE, *expected)) == expected
    on_host = {"hostNetwork": True, "dnsPolicy": "ClusterFirstWithHostNet"}
    assert json.loads(run_in_pod(cluster, "host-asker", RESOLVE, *expected, **on_host)) == expected
    node = cluster.kubectl("get", "pod", "peer", "-o=jsonpath={.status.hostIP}")
    for address in (node, "127.0.0.1"):
        with urllib.request.urlopen(f"http://{address}:{port}/", timeout=10) as response:
            assert response.status == 200


def test_a_pod_reaches_the_api_server_at_its_endpoint(cluster: LocalCluster) -> None:
    jsonpath = "-o=jsonpath={.endpoints[0].addresses[0]}:{.ports[0].port}"
    endpoint = cluster.kubectl("get", "endpointslice/kubernetes", "-n=default", jsonpath)
    assert run_in_pod(cluster, "api-client", API_VERSION, endpoint) == "200\n"


def test_dns_policy_and_dns_config_set_resolv_conf(cluster: LocalCluster) -> None:
    settings = {
        "nameservers": ["192.0.2.1"],
        "searches": ["lab.example"],
        "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}],
    }
    show = "print(open('/etc/resolv.conf').read())"
    custom = run_in_pod(cluster, "own-resolver", show, dnsPolicy="None", dnsConfig=settings)
    assert custom.split("\n")[:3] == [
        "search lab.example",
        "nameserver 192.0.2.1",
        "options ndots:2 edns0",
    ]
    merged = run_in_pod(cluster, "merged-resolver", show, dnsConfig=settings)
    assert "search default.svc.cluster.local svc.cluster.local cluster.local" in merged
    assert "options ndots:2 edns0\n" in merged
