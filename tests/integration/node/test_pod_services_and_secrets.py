"""A pod's access to its own Service and to Secret volumes, in a full cluster."""

from typing import Any

import pytest
import yaml

from tests.support.local_cluster import LocalCluster

pytestmark = [
    pytest.mark.needs("root"),
]

CALL_OWN_SERVICE = """
import http.server, os, threading, time, urllib.request
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"myself")
    def log_message(self, *_):
        pass
server = http.server.ThreadingHTTPServer(("", 8080), Answer)
threading.Thread(target=server.serve_forever, daemon=True).start()
for host in (os.environ["OWN_SERVICE_HOST"], "own", "own.default.svc.cluster.local"):
    for _ in range(50):
        try:
            print(urllib.request.urlopen(f"http://{host}/", timeout=5).read().decode(), flush=True)
            break
        except OSError:
            time.sleep(0.2)
"""
LIST_KEYS = """
import os
for name in sorted(os.listdir("/keys")):
    if not name.startswith(".."):
        file = open(f"/keys/{name}")
        info = os.fstat(file.fileno())
        print(name, oct(info.st_mode & 0o777), info.st_uid, info.st_gid, file.read())
try:
    open("/keys/new", "w")
except OSError as error:
    print(error.strerror)
"""


def run(cluster: LocalCluster, name: str, program: str, mounts: Any = (), **spec: Any) -> list[str]:
    """Run a Python program in a pod to completion and return its log lines."""
    container = {"name": "main", "image": "python:3.14-slim", "volumeMounts": list(mounts)}
    container["command"] = ["python3", "-c", program]
    # differs from the Service name, because a pod's own name resolves to the pod
    pod_name = f"{name}-pod"
    metadata = {"name": pod_name, "labels": {"app": name}}
    spec |= {"restartPolicy": "Never", "containers": [container]}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
    cluster.kubectl("create", "-f", "-", stdin=yaml.safe_dump(pod))
    condition = "--for=jsonpath={.status.phase}=Succeeded"
    try:
        cluster.kubectl("wait", f"pod/{pod_name}", condition, "--timeout=90s")
    except AssertionError as error:
        diagnostics = (
            cluster.kubectl("describe", "pod", pod_name),
            cluster.kubectl("logs", pod_name),
        )
        raise AssertionError("\n".join(map(str, (error, *diagnostics)))) from error
    return cluster.kubectl("logs", pod_name).splitlines()


def test_a_pod_reaches_itself_through_its_service(cluster: LocalCluster) -> None:
    cluster.kubectl("create", "service", "clusterip", "own", "--tcp=80:8080")
    assert run(cluster, "own", CALL_OWN_SERVICE) == ["myself"] * 3


@pytest.mark.parametrize(
    ("security", "private", "public"),
    [
        ({}, "0o400 0 0", "0o444 0 0"),
        ({"runAsUser": 1000, "fsGroup": 2000}, "0o440 0 2000", "0o444 0 2000"),
    ],
)
def test_secret_volume_is_read_only_and_honors_modes_and_fs_group(
    cluster: LocalCluster, security: dict[str, int], private: str, public: str
) -> None:
    name = f"reader-{len(security)}"
    keys = ("--from-literal=private=a", "--from-literal=public=b")
    cluster.kubectl("create", "secret", "generic", name, *keys)
    items = [{"key": "private", "path": "private"}, {"key": "public", "path": "public"}]
    items[1]["mode"] = 0o444  # type: ignore[assignment]
    secret = {"secretName": name, "defaultMode": 0o400, "items": items}
    mounts = [{"name": "keys", "mountPath": "/keys"}]
    volumes = [{"name": "keys", "secret": secret}]
    lines = run(cluster, name, LIST_KEYS, mounts, volumes=volumes, securityContext=security)
    assert lines == [f"private {private} a", f"public {public} b", "Read-only file system"]
