"""`pybernetes node stop`, `pause`, `isolate` and `heal` on every runtime, as seen from the pods.

The paths through the proxy are tested in `network/`.
"""

import json
import os
import signal
import subprocess
from contextlib import ExitStack

import pytest

from pybernetes.cluster.node_timeouts import GRACE_VARIABLE
from pybernetes.cluster.plan import grpc_access
from pybernetes.linux.pids import start_time, thread_states
from pybernetes.testing.ports import free_port
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, run
from tests.support.local_containerd import local_containerd
from tests.support.python_image import IMAGE, ensure_python_image
from tests.support.requirements import require_runtime
from tests.support.rootless_user import NO_USER_NAMESPACES, rootless_user
from tests.support.traces import interfaces, traces
from tests.support.typed_client import TypedClient, rpc_error, secure_channel
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(400),
]

SERVER = """
echo run >>/disk/runs; echo run >>/memory/runs; echo ok >/memory/healthy
trap 'echo signalled >>/disk/runs; exit 0' TERM HUP
busybox httpd -p 8080 -h /memory
busybox nc -ll -p 7 -e busybox cat &
echo $(cat /disk/runs) / $(cat /memory/runs)
while :; do sleep 1 & wait; done
"""
IDLE = "trap 'exit 0' TERM; while :; do sleep 1 & wait; done"
PROCESS_MARK = "/memory/healthy"
"""A part of the command line of the server's shell."""


def pod(name, node, script, **container):
    mounts = [{"name": volume, "mountPath": f"/{volume}"} for volume in ("disk", "memory")]
    container |= {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    spec = {
        "nodeName": node,
        "terminationGracePeriodSeconds": 1,
        "containers": [container | {"volumeMounts": mounts, "imagePullPolicy": "IfNotPresent"}],
        "volumes": [
            {"name": "disk", "emptyDir": {}},
            {"name": "memory", "emptyDir": {"medium": "Memory"}},
        ],
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


class Cluster:
    """Two nodes, with the pod `client` on node-2. The faults hit node-1.

    That node is the harder case: without node networks, the host has its address too.
    """

    def __init__(self, data_dir, flags, prefix=()):
        self.local = LocalCluster(data_dir)
        self.kubectl = self.local.kubectl
        self._flags = flags
        self._prefix = prefix

    def attempt(self, *arguments):
        data_dir = f"--data-dir={self.local.data_dir}"
        return attempt(PYBERNETES, *arguments, data_dir, prefix=self._prefix)

    def run(self, *arguments):
        result = self.attempt(*arguments)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def refusal(self, *arguments):
        result = self.attempt("node", *arguments)
        assert (result.returncode, result.stdout) == (1, "")
        return result.stderr

    def up(self):
        self.run("up", "--nodes=2", *self._flags, f"--owner={os.getpid()}")

    def start(self, manifest):
        self.kubectl("create", "-f-", stdin=json.dumps(manifest))
        name = manifest["metadata"]["name"]
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=90s")

    def status(self, kind, name):
        return self.local.kubectl_json("get", kind, name)["status"]

    def server(self):
        (container,) = self.status("pod", "server")["containerStatuses"]
        return container

    def node_readiness(self):
        conditions = self.status("node", "node-1")["conditions"]
        return next(entry["status"] for entry in conditions if entry["type"] == "Ready")

    def fetch(self):
        """Return how a request from the client to the server ends."""
        url = f"http://{self.status('pod', 'server')['podIP']}:8080/healthy"
        script = f"busybox timeout 2 busybox wget -qO- {url} 2>&1 || echo failed"
        return self.kubectl("exec", "client", "--", "sh", "-c", script).split()

    def connect(self):
        """Return a process whose input and output are a connection to the server's echo port."""
        ip = self.status("pod", "server")["podIP"]
        connection = subprocess.Popen(
            ("kubectl", "exec", "-i", "client", "--", "busybox", "nc", ip, "7"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=self.local.environment,
            bufsize=0,
        )
        connection.stdin.write(b"before\n")
        assert connection.stdout.readline() == b"before\n"
        return connection

    def server_pid(self):
        """Return the host's PID of the server's shell, which this cluster's volumes identify."""
        uid = self.local.kubectl_json("get", "pod", "server")["metadata"]["uid"]
        for pid in run("pgrep", "-f", PROCESS_MARK).split():
            with open(f"/proc/{pid}/mountinfo") as mounts:
                if uid in mounts.read():
                    return int(pid)
        raise AssertionError("the server does not run")


SILENCE = ["Terminated", "failed"]
"""The result of `fetch` if nothing answers. A refusal or a reset would name itself."""


@pytest.fixture(
    scope="module",
    params=["process", "rootless", pytest.param("docker", marks=pytest.mark.docker), "cri"],
)
def two_nodes(request, tmp_path_factory):
    kind = request.param
    directory = tmp_path_factory.mktemp("faults")
    image = archive(IMAGE, busybox(), Env=["PATH=/bin"])
    with ExitStack() as stack:
        stack.enter_context(pytest.MonkeyPatch.context()).setenv(GRACE_VARIABLE, "8")
        if kind == "rootless":
            user = stack.enter_context(rootless_user())
            user.up("--nodes=2")
            user.load(image)
            cluster = Cluster(user.spec.data_dir, (), user.prefix)
        else:
            require_runtime(kind)
            flags = [f"--runtime={kind}", f"--api-port={free_port()}"]
            if kind == "docker":
                ensure_python_image()
            elif kind == "cri":
                socket = stack.enter_context(local_containerd(directory / "cri"))
                flags.append(f"--cri-socket={socket}")
            cluster = Cluster(directory / "cluster", flags)
            stack.callback(cluster.run, "down", "--purge")
            cluster.up()
            if kind == "process":
                (directory / "image.tar").write_bytes(image)
                cluster.run("load", directory / "image.tar")
        cluster.start(pod("client", "node-2", IDLE))
        yield cluster


@pytest.fixture
def nodes(two_nodes):
    """The cluster with a new pod `server` on node-1, which one failed probe restarts."""
    probe = {"httpGet": {"port": 8080, "path": "/healthy"}, "periodSeconds": 1, "timeoutSeconds": 5}
    liveness = probe | {"failureThreshold": 1, "initialDelaySeconds": 2}
    two_nodes.start(pod("server", "node-1", SERVER, readinessProbe=probe, livenessProbe=liveness))
    yield two_nodes
    two_nodes.run("node", "heal")
    two_nodes.kubectl("delete", "pod", "server", "--ignore-not-found")
    until(two_nodes.node_readiness, "True")


def test_a_stopped_node_dies_silently_and_returns_as_after_a_reboot(nodes):
    boot_id = nodes.status("node", "node-1")["nodeInfo"]["bootID"]
    pid = nodes.server_pid()
    with nodes.connect() as connection:
        assert nodes.run("node", "stop", "node-1").startswith("node-1 is stopped.\n")
        until(lambda: thread_states(pid) - {"Z"}, set())
        nodes.local.kill("node-1")  # the next agent must not start the pod either
        assert nodes.fetch() == SILENCE
        until(nodes.node_readiness, "Unknown")
        assert connection.poll() is None  # no FIN has arrived
        assert "it is stopped" in nodes.refusal("pause", "node-1")

        assert nodes.run("node", "start", "node-1") == "Healed node-1.\nNo node has a fault.\n"
        until(
            lambda: nodes.kubectl("logs", "server"), "run run / run\n", ignoring=(AssertionError,)
        )
        connection.kill()
    until(lambda: nodes.server()["restartCount"], 1)
    assert nodes.server()["lastState"]["terminated"]["reason"] == "Unknown"
    until(nodes.fetch, ["ok"])
    assert nodes.status("node", "node-1")["nodeInfo"]["bootID"] != boot_id
    until(lambda: "has been rebooted" in nodes.kubectl("get", "events"))


def test_a_paused_node_continues_where_it_was(nodes):
    pid = nodes.server_pid()
    with nodes.connect() as connection:
        nodes.run("node", "pause", "node-1")
        connection.stdin.write(b"during\n")
        assert nodes.fetch() == SILENCE
        until(nodes.node_readiness, "Unknown")
        assert nodes.local.processes()["node-1"]["state"] == "paused"
        assert thread_states(pid) == {"T"}
        nodes.run("node", "heal")
        assert connection.stdout.readline() == b"during\n"
        connection.kill()
    until(nodes.node_readiness, "True")
    assert nodes.fetch() == ["ok"]
    assert nodes.server()["restartCount"] == 0


def test_an_isolated_node_keeps_probing_and_only_administrators_reach_it(nodes):
    nodes.kubectl("create", "rolebinding", "admin", "--clusterrole=admin", "--user=operator")
    as_operator = ("kubectl", "exec", "--as=operator", "server", "--", "sh", "-c", "echo ok")
    assert run(*as_operator, env=nodes.local.environment) == "ok\n"
    nodes.run("node", "isolate", "node-1")
    assert nodes.fetch() == SILENCE
    with secure_channel(grpc_access(nodes.local.spec)["address"], nodes.local.admin) as channel:
        client = TypedClient(channel)
        request = {"namespace": "default", "name": "server"}
        assert [chunk.text for chunk in client("core.v1.Pods/Logs", request)] == ["run / run\n"]
        denied = client("core.v1.Pods/Logs", request, impersonate_user="operator")
        refused = attempt(*as_operator, env=nodes.local.environment)
        assert "(node-1 is isolated)" in rpc_error(list, denied)[1]
    assert "i/o timeout (node-1 is isolated)" in refused.stderr
    until(nodes.node_readiness, "Unknown")
    assert nodes.kubectl("logs", "server") == "run / run\n"  # no probe has failed

    nodes.kubectl("exec", "server", "--", "busybox", "rm", "/memory/healthy")
    restarted = "run signalled run / run run\n"
    until(lambda: nodes.kubectl("logs", "server"), restarted, ignoring=(AssertionError,))
    assert nodes.server()["restartCount"] == 0  # the API server has not heard of it
    nodes.run("node", "heal", "node-1")
    until(lambda: nodes.server()["restartCount"], 1)
    until(nodes.fetch, ["ok"])
    nodes.kubectl("delete", "rolebinding", "admin")


def test_a_pause_outlasts_all_services_and_down_ends_every_fault(nodes):
    pid = nodes.server_pid()
    nodes.run("node", "pause", "node-1")
    os.kill(int((nodes.local.spec.run / "lock").read_text()), signal.SIGKILL)  # the supervisor
    nodes.up()  # replaces every service
    assert nodes.run("node").startswith("node-1 is paused.\n")
    assert thread_states(pid) == {"T"}
    assert nodes.fetch() == SILENCE
    nodes.run("node", "heal")
    until(nodes.fetch, ["ok"])
    assert nodes.server_pid() == pid

    nodes.run("node", "pause", "node-1")
    nodes.run("node", "stop", "node-2")
    spec = nodes.local.spec
    links = interfaces(spec)
    nodes.run("down")
    assert traces(spec, links) == []
    assert start_time(pid) is None
    nodes.up()
    assert nodes.run("node") == "No node has a fault.\n"
    until(nodes.fetch, ["ok"], ignoring=(AssertionError,))


def test_a_force_deleted_pod_runs_until_its_node_is_healed(nodes):
    pid = nodes.server_pid()
    nodes.run("node", "isolate", "node-1", "--from=control-plane")
    nodes.kubectl("delete", "pod", "server", "--force")
    until(nodes.node_readiness, "Unknown")
    assert start_time(pid) is not None
    nodes.run("node", "heal")
    until(lambda: start_time(pid), None)


def test_a_removed_node_takes_its_fault_with_it(two_nodes):
    two_nodes.run("up", "--nodes=3")
    two_nodes.start(pod("doomed", "node-3", IDLE))
    two_nodes.run("node", "pause", "node-3")
    two_nodes.run("node", "pause", "node-3")  # a repetition finds the agent frozen
    archive_path = two_nodes.local.data_dir.with_name("saved.tar")
    assert "while node-3 is paused" in two_nodes.attempt("save", archive_path).stderr
    two_nodes.run("up", "--nodes=2")
    assert two_nodes.run("node") == "No node has a fault.\n"


def test_a_host_network_pod_can_fail_only_in_a_node_network(two_nodes):
    on_host = pod("on-host", "node-1", IDLE)
    on_host["spec"]["hostNetwork"] = True
    two_nodes.start(on_host)
    for command in (("pause", "node-1"), ("isolate", "node-2", "--from=node-1")):
        if two_nodes.local.spec.runtime == "process":
            two_nodes.run("node", *command)
            two_nodes.run("node", "heal")
        else:
            assert "hostNetwork pod default/on-host" in two_nodes.refusal(*command)
    two_nodes.kubectl("delete", "pod", "on-host")


def test_what_would_be_incomplete_is_refused_and_changes_nothing(two_nodes):
    remote = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "remote"}}
    two_nodes.kubectl("create", "-f-", stdin=json.dumps(remote))
    for command, cause in {
        ("stop", "remote"): "run the command on that node's machine",
        ("stop", "node-1", "typo"): 'there is no node "typo"; the nodes are node-1, node-2 and',
        ("stop",): "name the nodes",
        ("pause", "-l", "zone=none"): 'no node matches the selector "zone=none"',
        ("pause", "-l", "zone in b"): "cannot list the nodes: ",
        ("isolate", "node-1", "--from=node-1"): "cannot be isolated from itself",
    }.items():
        assert cause in two_nodes.refusal(*command)
    two_nodes.kubectl("delete", "node", "remote")
    assert two_nodes.run("node") == "No node has a fault.\n"


def test_pods_without_a_network_of_their_own_cannot_be_cut_off():
    with rootless_user() as user:
        cluster = Cluster(user.home / "data", (), user.prefix)
        user.up("--rootless-network=host")
        assert "share the host's network" in cluster.refusal("stop", "node-1")
        as_root = Cluster(user.home / "data", ())
        assert "belongs to another user" in as_root.refusal("stop", "node-1")
        user.run("down")
        up = (PYBERNETES, "up", "--full", f"--owner={os.getpid()}")
        run(*NO_USER_NAMESPACES, *up, prefix=user.prefix)
        assert "under the tracer" in cluster.refusal("pause", "node-1")


def test_another_user_cannot_cause_a_fault(small_cluster):
    with rootless_user() as user:
        stranger = Cluster(small_cluster.data_dir, (), user.prefix)
        assert "Permission denied" in stranger.refusal("stop", "node-1")
