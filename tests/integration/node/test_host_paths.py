"""A hostPath belongs to its node, on every runtime. The host shows through only where mounted."""

import json
import tempfile
from pathlib import Path

import pytest

from tests.support import shell_image
from tests.support.container_differential.sides import cluster_with_images
from tests.support.local_cluster import attempt
from tests.support.waiting import until

pytestmark = pytest.mark.needs("root", "kubectl")

ENDS = ("Succeeded", "Failed")
MODES = [
    pytest.param("root", marks=pytest.mark.quick),
    "rootless",
    "traced",
    pytest.param("docker", marks=pytest.mark.needs("docker")),
]


@pytest.fixture(scope="module")
def host():
    """A directory that any user could change, with the entries `private`, `shared` and `fixed`."""
    with tempfile.TemporaryDirectory(dir="/var/tmp") as name:
        top = Path(name)
        top.chmod(0o777)
        for entry in ("private", "shared", "fixed"):
            (top / entry).mkdir()
            (top / entry).chmod(0o777)
            (top / entry / "note").write_text(f"{entry}\n")
        yield top


@pytest.fixture(scope="module", params=MODES)
def nodes(request, host):
    flags = ("--nodes=2", f"--mount={host}/shared:/srv/shared", f"--mount={host}/fixed:ro")
    with cluster_with_images(shell_image.archive(), request.param, extra_flags=flags) as cluster:
        cluster.kubectl("wait", "--for=create", "serviceaccount/default")
        yield cluster


def start(cluster, name, path, script, node="node-1", kind="", **security):
    container = {
        "name": "main",
        "image": "shell:1",
        "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}],
        "securityContext": security,
    }
    spec = {
        "nodeName": node,
        "restartPolicy": "Never",
        "containers": [container],
        "volumes": [{"name": "v", "hostPath": {"path": str(path), "type": kind}}],
    }
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    cluster.kubectl("create", "-f-", stdin=json.dumps(pod))


def output(cluster, name, *arguments, **keywords):
    """Run a pod to its end, and return the words of its log."""
    start(cluster, name, *arguments, **keywords)
    until(lambda: cluster.kubectl_json("get", "pod", name)["status"]["phase"] in ENDS)
    return cluster.kubectl("logs", name).split()


def test_each_node_has_its_own_directory_and_the_host_keeps_its_files(nodes, host):
    path = host / "private"
    assert output(nodes, "first", path, "ls /v; rm -f /v/*; touch /v/one") == []
    assert output(nodes, "other-node", path, "ls /v", node="node-2") == []
    assert output(nodes, "same-node", path, "ls /v") == ["one"]
    assert [entry.name for entry in path.iterdir()] == ["note"]


def test_the_whole_node_has_the_mounts_and_the_system_paths(nodes, host):
    script = f"""
        cat /v/srv/shared/note /v{host}/fixed/note
        touch /v/srv/shared/new
        touch /v{host}/fixed/new 2>/dev/null || echo read-only
        ls -d /v/proc/version /v/sys/class /v/var/log/pods
        ls /v/home
    """
    system = ["/v/proc/version", "/v/sys/class", "/v/var/log/pods"]
    assert output(nodes, "whole", "/", script) == ["shared", "fixed", "read-only", *system]
    (host / "shared/new").unlink()


def test_a_symlink_stays_in_the_node(nodes, host):
    output(nodes, "first-on-node", "/srv/links", "true", node="node-2")
    (nodes.data_dir / "nodes/node-2/host-paths/srv/links/out").symlink_to(host / "private")
    assert output(nodes, "follower", "/srv/links/out", "ls /v", node="node-2") == []


def test_a_new_directory_is_roots(nodes):
    script = "touch /v/a 2>/dev/null || echo denied"
    assert output(nodes, "user", "/srv/new", script, runAsUser=1000) == ["denied"]


def test_why_names_the_mount_for_a_path_that_the_host_has(nodes, host):
    path = host / "shared"
    start(nodes, "missing", path, "true", kind="Directory")
    why = (nodes.program, "why", f"--kubeconfig={nodes.kubeconfig}", "pod/missing")
    until(lambda: f" --mount {path}" in " ".join(attempt(*why).stdout.split()), True)
    assert f"{path} is not a directory" in nodes.kubectl("get", "events")
