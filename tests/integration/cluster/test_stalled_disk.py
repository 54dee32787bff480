"""A cluster whose data directory is on a frozen file system keeps serving.

Set PYBERNETES_STALL_S for a longer stall.
"""

import json
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.request import Request

import pytest

from pybernetes.cluster import run_dir
from pybernetes.machinery.resource import Json
from pybernetes.operations.inspection import status
from pybernetes.testing.ports import free_port
from tests.support.http_client import fetch
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, run
from tests.support.loop_disk import frozen, loop_disk
from tests.support.python_image import IMAGE, python_archive
from tests.support.rootless_user import NOBODY, rootless_user
from tests.support.routes import ingress
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("loop-device", "kubectl"), pytest.mark.timeout(400)]

STALL_S = float(os.environ.get("PYBERNETES_STALL_S", "15"))
"""The default outlasts a node's grace period, and the failure threshold of the probes below."""
REQUEST_TIMEOUT_S = 10
STUCK_PODS = min(32, (os.cpu_count() or 1) + 4)
"""So many pods that wait for the disk use up the threads of an agent's pool."""

SERVER = """
import socket, threading
def echo(udp=socket.socket(type=socket.SOCK_DGRAM)):
    udp.bind(("", 80))
    while True:
        udp.sendto(*udp.recvfrom(99))
threading.Thread(target=echo).start()
server = socket.create_server(("", 80))
while True:
    with server.accept()[0] as client:
        print("a line for the container's log", flush=True)
        if client.recv(9999):
            client.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Length: 2\\r\\n\\r\\nok")
"""
CLIENT = f"""
import socket, time
socket.setdefaulttimeout({REQUEST_TIMEOUT_S})
while True:
    try:
        address = socket.gethostbyname("web"), 80
        with socket.create_connection(address) as tcp:
            tcp.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
            assert tcp.recv(99).endswith(b"ok")
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.sendto(b"ok", address)
            print(udp.recv(99).decode(), flush=True)
    except Exception as error:
        print(repr(error), flush=True)
    time.sleep(0.2)
"""


def manifest(kind: str, name: str, api_version: str = "v1", **fields: Any) -> Json:
    metadata = {"name": name, "labels": {"app": name}}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def pod(name: str, program: str, **fields: Any) -> Json:
    command = ["python3", "-IS", "-c", program]
    container = {"name": "main", "image": IMAGE, "command": command, **fields}
    return manifest(
        "Pod", name, spec={"terminationGracePeriodSeconds": 0, "containers": [container]}
    )


def web() -> list[Json]:
    probe = {"httpGet": {"port": 80}, "periodSeconds": 1, "timeoutSeconds": 3}
    startup = {"tcpSocket": {"port": 80}, "periodSeconds": 1, "failureThreshold": 120}
    ports = [
        {"name": "http", "port": 80},
        {"name": "echo", "port": 80, "protocol": "UDP"},
    ]
    service = {"type": "NodePort", "selector": {"app": "web"}, "ports": ports}
    return [
        pod("web", SERVER, startupProbe=startup, readinessProbe=probe, livenessProbe=probe),
        manifest("Service", "web", spec=service),
        ingress("web", "web.localhost"),
    ]


def changes_that_are_saved() -> list[Json]:
    """Return objects for which the proxy or the node agent logs, and writes a file."""
    allow_all = {"podSelector": {}, "ingress": [{}]}
    dns = manifest("ConfigMap", "kube-dns", data={"stubDomains": '{"example.test": ["127.0.0.1"]}'})
    dns["metadata"]["namespace"] = "kube-system"
    return [
        dns,
        manifest("NetworkPolicy", "all", "networking.k8s.io/v1", spec=allow_all),
        ingress("other", "other.localhost"),
        *(pod(f"late-{number}", "import time; time.sleep(999)") for number in range(STUCK_PODS)),
    ]


def apply(cluster: LocalCluster, objects: list[Json]) -> None:
    cluster.kubectl("apply", "-f-", stdin="\n".join(map(json.dumps, objects)))


@contextmanager
def cluster_on_loop_disk(*, is_rootless: bool, spares_store: bool) -> Iterator[LocalCluster]:
    """Run a cluster whose data directory is in the root of a disk of its own."""
    with ExitStack() as stack:
        outside = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        outside.chmod(0o777)
        disk = stack.enter_context(loop_disk(outside / "disk", size_mib=4_096))
        flags = [f"--data-dir={disk / 'data'}"]
        prefix = []
        if is_rootless:
            prefix += stack.enter_context(rootless_user()).prefix
            os.chown(disk, NOBODY, NOBODY)
        up = [PYBERNETES, "up", *flags, "--runtime=process"]
        up += [f"--api-port={free_port()}", f"--owner={os.getpid()}"]
        stack.callback(run, PYBERNETES, "down", *flags, "--purge", prefix=prefix)
        run(*up, prefix=prefix)
        (outside / "image.tar").write_bytes(python_archive())
        run(PYBERNETES, "load", *flags, outside / "image.tar", prefix=prefix)
        if spares_store:
            run(PYBERNETES, "down", *flags, prefix=prefix)
            run("mv", disk / "data/store-1", outside)
            (disk / "data/store-1").symlink_to(outside / "store-1")
            run(*up, prefix=prefix)
        yield LocalCluster(disk / "data")


def urls(cluster: LocalCluster) -> list[str]:
    """Return the URLs of the NodePort and of the Ingress controller."""
    (ingress_urls,) = until(lambda: status.urls(cluster.spec)).values()
    ingress_url = next(url for url in ingress_urls if url.startswith("http:"))
    node_port = cluster.kubectl_json("get", "service", "web")["spec"]["ports"][0]["nodePort"]
    return [
        f"http://{cluster.spec.node_ip(1)}:{node_port}",
        ingress_url.replace("localhost", "127.0.0.1"),
    ]


def failures_of(urls: list[str]) -> list[str]:
    failures = []
    for url in urls:
        request = Request(url, headers={"Host": "web.localhost"})
        try:
            response = fetch(request, timeout_s=REQUEST_TIMEOUT_S)
        except (OSError, HTTPException) as error:
            failures.append(f"{url}: {error}")
            continue
        if response.status != 200:
            failures.append(f"{url}: {response}")
    return failures


def assert_served_for(seconds: float, urls: list[str]) -> None:
    until_s = time.monotonic() + seconds
    while time.monotonic() < until_s:
        assert failures_of(urls) == []
        time.sleep(0.2)


def start_traffic(cluster: LocalCluster) -> list[str]:
    """Start a server, and a client of its ClusterIP and of DNS; return the server's URLs."""
    apply(cluster, web())
    served_urls = urls(cluster)
    until(lambda: failures_of(served_urls), [])
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "timeoutSeconds": 3}
    apply(cluster, [pod("client", CLIENT, livenessProbe=probe)])
    until(lambda: attempt("kubectl", "logs", "client", env=cluster.environment).stdout)
    return served_urls


def status_text(cluster: LocalCluster) -> str:
    """Run `pybernetes status` as the cluster's owner, whose UID names the control socket."""
    as_owner = ("setpriv", f"--reuid={cluster.data_dir.stat().st_uid}")
    return attempt(*as_owner, PYBERNETES, "status", f"--data-dir={cluster.data_dir}").stdout


def assert_unharmed(cluster: LocalCluster) -> None:
    assert set(cluster.kubectl("logs", "client").splitlines()) == {"ok"}
    for name in ("web", "client"):
        stored = cluster.kubectl_json("get", "pod", name)
        assert "deletionTimestamp" not in stored["metadata"]
        assert stored["status"]["containerStatuses"][0]["restartCount"] == 0
    reasons = {event["reason"] for event in cluster.kubectl_json("get", "events")["items"]}
    assert "NodeNotReady" not in reasons


@pytest.mark.invariant
@pytest.mark.parametrize("is_rootless", [False, True], ids=["root", "rootless"])
def test_services_and_dns_answer_while_the_store_waits_for_the_disk(is_rootless):
    with cluster_on_loop_disk(is_rootless=is_rootless, spares_store=False) as cluster:
        served_urls = start_traffic(cluster)
        cluster.kubectl("create", "configmap", "before")
        with frozen(cluster.data_dir.parent):
            create = ("kubectl", "create", "configmap", "during", "--request-timeout=1s")
            assert attempt(*create, env=cluster.environment).returncode != 0
            assert_served_for(STALL_S, served_urls)
            cached = cluster.kubectl("get", "--raw", "/api/v1/configmaps?resourceVersion=0")
            assert '"before"' in cached
            until(lambda: "its heartbeats fail" in status_text(cluster))
        assert_served_for(10, served_urls)
        cluster.kubectl("create", "configmap", "after")
        cluster.kubectl("get", "configmap", "before", "after")
        assert_unharmed(cluster)


@pytest.mark.parametrize(
    "is_rootless", [False, pytest.param(True, marks=pytest.mark.core)], ids=["root", "rootless"]
)
def test_only_new_pods_wait_if_the_store_has_another_disk(is_rootless):
    with cluster_on_loop_disk(is_rootless=is_rootless, spares_store=True) as cluster:
        served_urls = start_traffic(cluster)
        apply(cluster, [pod("exiting", "import time; time.sleep(3)")])
        until(lambda: "running" in cluster.kubectl("get", "pod/exiting", "-oyaml"))
        pids = run_dir.running_pids(cluster.spec.run)
        with frozen(cluster.data_dir.parent):
            apply(cluster, changes_that_are_saved())
            assert_served_for(STALL_S, served_urls)
        cluster.kubectl("wait", "pod/late-0", "--for=condition=Ready", "--timeout=90s")
        until((cluster.data_dir / "proxy/policies.json").exists)
        assert run_dir.running_pids(cluster.spec.run) == pids
        assert_unharmed(cluster)
