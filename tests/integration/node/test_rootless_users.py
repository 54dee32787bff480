"""The user IDs of a rootless cluster at their limits, after faults, and as they change."""

import ipaddress
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import pytest

from pybernetes.api.core_v1 import Pod
from pybernetes.cluster import run_dir
from pybernetes.machinery.host_restrictions import RESTART, USE_FULL
from pybernetes.pytest import Clusters, Pyb
from pybernetes.services.nodeagent.runtime.process.files import PodFiles
from tests.support.image_layers import Entry, archive, busybox, folder, layer, link
from tests.support.image_layers import image as registry_image
from tests.support.image_registry import ImageRegistry
from tests.support.local_cluster import attempt
from tests.support.rootless_user import FIRST_ID, ID_COUNT, NOBODY, RootlessUser, rootless_user
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "busybox"), pytest.mark.timeout(400)]

WAIT_S = 120
LARGE_ID = 1_000_660_000
FILES = layer(
    *(link(f"bin/{name}", "busybox") for name in ("chmod", "chown", "mkdir", "su", "wc")),
    Entry("etc/passwd", b"root:x:0:0::/:/bin/sh\napp:x:101:101::/:/bin/sh\n"),
    folder("srv/app", 0o700, owner=101),
    folder("srv/large", 0o700, owner=LARGE_ID),
)
TOKEN = "wc -c </var/run/secrets/kubernetes.io/serviceaccount/token >/dev/null"
PRIVILEGED = {"securityContext": {"privileged": True, "runAsUser": 0}}
SHARES_MOUNTS = PRIVILEGED | {
    "volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"}]
}
HOST_TMP = {"hostPath": {"path": "/tmp"}}
CLAIM = """
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


def app_image() -> bytes:
    return archive("app:1", busybox(), FILES, Env=["PATH=/bin"], User="app")


def pod(name: str, script: str, volume: Any = None, image: str = "app:1", **spec: Any) -> Any:
    container = {"name": "main", "image": image, "command": ["sh", "-ec", script]}
    container |= {"volumeMounts": [{"name": "v", "mountPath": "/v"}], **spec.pop("container", {})}
    spec |= {"containers": [container], "volumes": [{"name": "v", **(volume or {"emptyDir": {}})}]}
    spec = {"restartPolicy": "Never", "terminationGracePeriodSeconds": 0, **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def output(pyb: Pyb, manifest: Any, phase: str = "Succeeded") -> list[str]:
    """Run a pod to its end; return the words of its log."""
    name = manifest["metadata"]["name"]
    pyb.apply(manifest)
    ends = ("Succeeded", "Failed")
    ended = pyb.wait("pod", name, lambda x: x["status"]["phase"] in ends, timeout_s=WAIT_S)
    assert ended["status"]["phase"] == phase, pyb.logs(name)
    return pyb.logs(name).split()


def said(user: RootlessUser, *arguments: str) -> str:
    """Return the output of a command that finds problems, without its line breaks."""
    result = attempt(user.program, *arguments, prefix=user.prefix)
    text = (result.stdout + result.stderr).replace(str(user.program), "pybernetes")  # off the PATH
    return " ".join(text.split())


@contextmanager
def started(user: RootlessUser, factory: Clusters, *flags: str) -> Iterator[Pyb]:
    user.up(*flags)
    with factory.existing(user.spec.kubeconfig) as cluster:
        pyb = cluster.in_namespace("default")
        pyb.wait("serviceaccount", "default", "create")
        yield pyb
    user.run("down")


@pytest.fixture(scope="module")
def user() -> Iterator[RootlessUser]:
    with rootless_user() as user:
        (user.home / "project").mkdir(0o700)
        user.up(f"--mount={user.home / 'project'}")
        user.load(app_image())
        yield user


@pytest.fixture
def pyb(user: RootlessUser, pyb_factory: Clusters) -> Iterator[Pyb]:
    with pyb_factory.existing(user.spec.kubeconfig) as cluster, cluster.namespace() as pyb:
        yield pyb


@pytest.mark.core
def test_a_pod_has_its_image_owners_a_private_address_and_a_layer_on_disk(
    user: RootlessUser, pyb: Pyb
) -> None:
    script = "stat -c %u /srv/app /bin; touch /srv/app/new; stat -f -c %b /"
    blocks = str(os.statvfs(user.home).f_blocks)
    assert output(pyb, pod("owners", script)) == ["101", "0", blocks]
    address = ipaddress.ip_address(pyb.get("pod", "owners")["status"]["podIP"])
    assert address in ipaddress.ip_network(pyb.get("node", "node-1")["spec"]["podCIDR"])
    assert address.is_private
    assert not address.is_loopback


@pytest.mark.parametrize("uid", [ID_COUNT, ID_COUNT + 1, LARGE_ID])
def test_the_last_subordinate_id_serves_all_higher_users(pyb: Pyb, uid: int) -> None:
    script = f"id -u; {TOKEN}; touch /v/a /srv/large/a; stat -c %u:%g /v/a; [ ! -w /bin ]"
    security = {"runAsUser": uid, "runAsGroup": uid, "fsGroup": uid}
    words = output(pyb, pod("large", script, securityContext=security))
    assert words == [str(uid), f"{uid}:{uid}"]


def test_a_container_with_the_users_own_directory_acts_as_that_user(
    user: RootlessUser, pyb: Pyb
) -> None:
    project = user.home / "project"
    os.chown(project, NOBODY, NOBODY)
    script = f"id -u; {TOKEN}; touch /v/a /srv/app/a"
    volume = {"hostPath": {"path": str(project)}}
    assert output(pyb, pod("host", script, volume, securityContext={"runAsUser": 101})) == ["101"]
    assert (project / "a").stat().st_uid == NOBODY
    as_root = {"runAsUser": 0, "runAsGroup": 472}
    output(pyb, pod("chown", "chown 472:472 /v/a", volume, securityContext=as_root))
    assert (project / "a").stat().st_uid == FIRST_ID + 471


def test_a_pod_in_the_hosts_namespaces_has_consistent_cgroup_mounts(pyb: Pyb) -> None:
    script = "ls -d /sys/class/net/lo; cat /proc/self/mountinfo"
    words = output(pyb, pod("host", script, hostNetwork=True, hostIPC=True))
    assert {"cgroup", "cgroup2"} & set(words)
    assert [each for each in words if each.startswith("/..")] == []


@pytest.mark.parametrize("on_host", [False, True])
def test_a_privileged_container_controls_only_its_own_namespaces(pyb: Pyb, on_host: bool) -> None:
    script = "busybox mount -t tmpfs none /v; [ ! -O /proc/sys/vm ]; [ ! -e /dev/kmsg ]"
    script += "; [ -O /proc/sys/net/ipv4/ip_forward ] && echo own || echo host"
    manifest = pod("privileged", script, container=PRIVILEGED, hostNetwork=on_host)
    assert output(pyb, manifest) == ["own"]  # with hostNetwork, the network is the node's
    until(lambda: "PrivilegedInUserNamespace" in {x["reason"] for x in pyb.list("events")}, True)


@pytest.mark.needs("kubectl")
def test_a_debug_container_sees_its_target(pyb: Pyb) -> None:
    pyb.apply(pod("target", "exec sleep 1d"))
    pyb.wait("pod", "target", "Ready", timeout_s=WAIT_S)
    debug = ("debug", "target", "--image=app:1", "--target=main", "--container=debug")
    pyb.kubectl(*debug, "--", "sh", "-c", "stat -c %u /proc/1 /proc/1/root/srv/app")
    code = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=0"
    pyb.wait("pod", "target", code, timeout_s=WAIT_S)
    assert pyb.logs("target", container="debug").split() == ["101", "101"]


@pytest.mark.parametrize(
    ("field", "spec"),
    [
        ("hostPID", {"hostPID": True}),
        ("hostUsers: false", {"hostUsers": False}),
        ("mountPropagation: Bidirectional", {"container": SHARES_MOUNTS, "volume": HOST_TMP}),
    ],
)
def test_why_names_a_field_that_needs_root(
    user: RootlessUser, pyb: Pyb, field: str, spec: dict[str, Any]
) -> None:
    pyb.apply(pod("refused", "true", **spec))
    until(lambda: any(field in each["message"] for each in pyb.list("events")), True)
    text = f"sets {field}, which its rootless node does not support"
    until(lambda: text in said(user, "why", "-n", pyb.namespace, "pod/refused"), True)


def test_memory_volumes_outlive_the_agent_and_pods_restart_with_the_network(
    user: RootlessUser, pyb: Pyb
) -> None:
    script = "echo a >>/v/runs; echo b >>/dev/shm/runs; exec sleep 1d"
    volume = {"emptyDir": {"medium": "Memory"}}
    pyb.apply(pod("kept", script, volume, restartPolicy="Always", shareProcessNamespace=True))

    def wait_for_run(count: int) -> None:
        def is_running(tree: Any) -> bool:
            (status,) = tree["status"]["containerStatuses"]
            return bool(status["ready"] and status["restartCount"] == count)

        pyb.wait("pod", "kept", is_running, timeout_s=WAIT_S)

    def runs() -> list[str]:
        return pyb.exec("kept", "sh", "-c", "cat /v/runs /dev/shm/runs; true").split()

    wait_for_run(0)
    until(runs, ["a", "b"])
    os.kill(run_dir.running_pids(user.spec.run)["node-1"], signal.SIGKILL)
    user.up()
    pyb.settle()
    files = PodFiles(user.spec.data_dir / "nodes/node-1/pods" / pyb.get(Pod, "kept").metadata.uid)
    os.kill(files.runs("main")[0].started().pid, signal.SIGKILL)
    wait_for_run(1)
    until(runs, ["a", "a", "b", "b"])
    os.kill(run_dir.running_pids(user.spec.run)["network"], signal.SIGKILL)
    wait_for_run(2)
    until(runs, ["a", "b"])


@pytest.mark.invariant
@pytest.mark.needs("kubectl")
def test_images_and_volumes_keep_working_when_real_ids_come_and_go(pyb_factory: Clusters) -> None:
    """With --images=auto, a cluster stores them as versions up to 0.2.0 did."""
    check = "mkdir -p /v/db; [ -O /v/db ]; chmod 700 /v/db; touch /srv/app/a; [ -O /srv/app ]"
    claim = {"persistentVolumeClaim": {"claimName": "data"}}

    def append(pyb: Pyb, word: str) -> list[str]:
        return output(pyb, pod(word, f"{check}; echo {word} >>/v/db/rows; cat /v/db/rows", claim))

    switches = pod("switches", "su app -c 'touch /srv/app/a'", securityContext={"runAsUser": 0})
    with rootless_user() as user:
        flags = ("--runtime=process", "--images=auto", "--accept-gap=user-ids")
        with started(user, pyb_factory, *flags) as pyb:
            user.load(app_image())
            pyb.apply(CLAIM)
            assert append(pyb, "one") == ["one"]
            output(pyb, switches, "Failed")
            assert USE_FULL in said(user, "why", "pod/switches")
        with started(user, pyb_factory, "--full") as pyb:
            assert append(pyb, "two") == ["one", "two"]
            pyb.kubectl("delete", "pod", "switches")
            output(pyb, switches, "Failed")
            assert "stored without the owners" in said(user, "why", "pod/switches")
            user.load(app_image())
            pyb.kubectl("delete", "pod", "switches")
            output(pyb, switches)
            assert append(pyb, "three") == ["one", "two", "three"]
        with started(user, pyb_factory, "--images=auto") as pyb:
            assert append(pyb, "four") == ["one", "two", "three", "four"]


def test_new_subordinate_ids_need_a_restart_and_another_pull(pyb_factory: Clusters) -> None:
    def chown(name: str, image: str) -> Any:
        script = "stat -c %u /srv/app; chown 999 /v"
        always = {"imagePullPolicy": "Always"}
        return pod(name, script, image=image, container=always, securityContext={"fsGroup": 7})

    with rootless_user() as user, ImageRegistry() as registry:
        image = registry.add("app:1", registry_image(busybox(), FILES, Env=["PATH=/bin"]))
        user.set_subordinate_ids(0)
        with started(user, pyb_factory, "--full", "--accept-gap=user-ids") as pyb:
            assert output(pyb, chown("before", image), "Failed")[0] == "0"
            assert f'"$(id -un)" && {RESTART}' in said(user, "why", "pod/before")
            user.set_subordinate_ids(ID_COUNT)
            for command in (("why", "pod/before"), ("doctor",)):
                assert "started without subordinate IDs" in said(user, *command)
        with started(user, pyb_factory) as pyb:
            assert output(pyb, chown("after", image)) == ["101"]
