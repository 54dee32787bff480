"""`down` and `up`, and a power loss, are a node's reboot on every runtime."""

import json
import os
from contextlib import ExitStack

import pytest

from pybernetes.testing.ports import free_port
from tests.support import local_containerd
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.power_loss import lose_power
from tests.support.python_image import IMAGE, ensure_python_image
from tests.support.requirements import require_runtime
from tests.support.rootless_user import rootless_user
from tests.support.traces import interfaces, traces
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox"),
    pytest.mark.timeout(300),
]

SERVE = """
echo run >>/disk/runs; echo run >>/memory/runs
trap 'echo stopped >>/disk/runs; exit 0' TERM
echo $(cat /disk/runs) / $(cat /memory/runs) / $(cat /config/key /sub/note)
while :; do sleep 1 & wait; done
"""
INIT = "echo init >>/disk/runs; echo note >/sub/note"
MOUNTS = [
    *({"name": name, "mountPath": f"/{name}"} for name in ("disk", "memory", "config")),
    {"name": "disk", "mountPath": "/sub", "subPath": "sub"},
]
VOLUMES = [
    {"name": "disk", "emptyDir": {}},
    {"name": "memory", "emptyDir": {"medium": "Memory"}},
    {"name": "config", "configMap": {"name": "config"}},
]
WAIT = "trap 'exit 0' TERM; echo waiting; while :; do sleep 1 & wait; done"
ENDS_ON_FIRST_RUN = "mkdir /disk/ran || while :; do sleep 1; done"
READY_ON_FIRST_RUN = f"mkdir /disk/ran && echo >/memory/ready; {WAIT}"
CONFIG = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "config"}}


def container(name, script):
    return {"name": name, "image": IMAGE, "command": ["sh", "-c", script], "volumeMounts": MOUNTS}


def pod(name, policy, main, init=None):
    spec = {"restartPolicy": policy, "containers": [container("main", main)], "volumes": VOLUMES}
    spec["initContainers"] = [container("init", init)] if init else []
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


class Cluster:
    def __init__(self, data_dir, flags, prefix=(), cri_socket=""):
        self.local = LocalCluster(data_dir)
        self.cri_socket = cri_socket
        self._flags = flags
        self._prefix = prefix

    def run(self, *arguments):
        run(PYBERNETES, *arguments, f"--data-dir={self.local.data_dir}", prefix=self._prefix)

    def up(self):
        self.run("up", *self._flags, f"--owner={os.getpid()}")

    def create(self, *items):
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        self.local.kubectl("create", "-f-", stdin=text)

    def states(self):
        return {
            each["metadata"]["name"]: (
                each["status"]["phase"],
                sum(x["restartCount"] for x in each["status"].get("containerStatuses", ())),
            )
            for each in self.local.kubectl_json("get", "pods")["items"]
        }

    def ready_pods(self):
        """Return the restart count of each pod that is Ready."""
        return {
            each["metadata"]["name"]: each["status"]["containerStatuses"][0]["restartCount"]
            for each in self.local.kubectl_json("get", "pods")["items"]
            for condition in each["status"].get("conditions", ())
            if (condition["type"], condition["status"]) == ("Ready", "True")
        }

    def log(self, name, *flags):
        return self.local.kubectl("logs", name, *flags).strip()

    def engine_containers(self, spec):
        if self.cri_socket:
            return local_containerd.containers(self.cri_socket, "node-1")
        if spec.runtime == "docker":
            label = f"pybernetes.cluster={spec.bridge}"
            return run("docker", "ps", "-aq", f"--filter=label={label}").split()
        return []


@pytest.fixture(
    params=[
        "process",
        "rootless",
        "rootless-full",
        pytest.param("docker", marks=pytest.mark.docker),
        "cri",
    ]
)
def node(request, tmp_path):
    """Not named `cluster`: that would put its tests into the groups of the shared clusters."""
    kind = request.param
    with ExitStack() as stack:
        if kind.startswith("rootless"):
            user = stack.enter_context(rootless_user())
            user.up(
                *([] if kind == "rootless-full" else ["--images=never", "--rootless-network=host"])
            )
            if kind == "rootless-full":
                user.load(archive(IMAGE, busybox(), Env=["PATH=/bin"]))
            yield Cluster(user.spec.data_dir, (), user.prefix)
            return
        require_runtime(kind)
        flags = [f"--runtime={kind}", f"--api-port={free_port()}"]
        socket = ""
        if kind == "docker":
            ensure_python_image()
        elif kind == "cri":
            socket = stack.enter_context(local_containerd.local_containerd(tmp_path / "cri"))
            flags.append(f"--cri-socket={socket}")
        cluster = Cluster(tmp_path / "cluster", flags, cri_socket=socket)
        stack.callback(cluster.run, "down", "--purge")
        cluster.up()
        if kind == "process":
            cluster.local.load(archive(IMAGE, busybox(), Env=["PATH=/bin"]))
        yield cluster


def test_a_reboot_keeps_what_a_kubelet_keeps_and_runs_nothing_twice(node):
    node.create(
        CONFIG | {"data": {"key": "value "}},
        pod("server", "OnFailure", SERVE, INIT),
        pod("done", "Never", "echo result"),
        pod("once", "Never", WAIT),
        pod("init-once", "Never", "true", WAIT),
    )
    states = {"done": ("Succeeded", 0), "once": ("Running", 0), "init-once": ("Pending", 0)}
    until(node.states, states | {"server": ("Running", 0)})
    until(lambda: node.log("server"), first := "init run / run / value note")
    until(lambda: node.log("once"), "waiting")
    until(lambda: node.log("init-once", "-c=init"), "waiting")

    spec = node.local.spec
    links = interfaces(spec)
    node.run("down")
    assert traces(spec, links) == []
    node.up()
    states |= {"once": ("Failed", 0), "init-once": ("Failed", 0)}
    until(node.states, states | {"server": ("Running", 1)})
    until(lambda: node.log("server"), second := "init run stopped init run / run / value note")
    assert node.log("server", "--previous") == first

    node.create(pod("cut-off", "Never", WAIT))
    until(lambda: node.states()["cut-off"], ("Running", 0))
    lose_power(spec)
    for path in spec.data_dir.glob("nodes/*/volumes/*/config/..data/key"):
        path.write_bytes(b"")  # it was not synced
    node.up()
    until(node.states, states | {"server": ("Running", 2), "cut-off": ("Failed", 0)})
    until(lambda: node.log("server"), "init run stopped init run init run / run / value note")
    assert node.log("server", "--previous") == second
    assert (node.log("done"), node.log("once")) == ("result", "waiting")
    until(lambda: len([*spec.data_dir.glob("nodes/*/volumes/*/disk")]), 1)  # only the server's

    node.run("down")
    node.run("down", "--purge")
    assert [*traces(spec, links), *node.engine_containers(spec)] == []
    assert not spec.data_dir.exists()


def test_no_pod_shows_its_old_ready_condition_once_up_has_returned(node):
    probed = pod("probed", "Always", READY_ON_FIRST_RUN)
    probe = {"exec": {"command": ["sh", "-c", "test -e /memory/ready"]}, "periodSeconds": 1}
    probed["spec"]["containers"][0]["readinessProbe"] = probe
    hooked = pod("hooked", "Always", WAIT)
    hook = {"exec": {"command": ["sh", "-c", ENDS_ON_FIRST_RUN]}}
    hooked["spec"]["containers"][0]["lifecycle"] = {"postStart": hook}
    node.create(CONFIG, probed, hooked, pod("plain", "Always", WAIT))
    until(node.ready_pods, {"probed": 0, "hooked": 0, "plain": 0})

    node.run("down")
    node.up()
    assert node.ready_pods() in ({}, {"plain": 1})

    until(lambda: node.states()["probed"], ("Running", 1))
    until(node.ready_pods, {"plain": 1})
