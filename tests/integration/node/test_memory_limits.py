"""A memory limit has the same verdict with cgroups (root) and without (rootless and traced)."""

import json
import os
import signal
from contextlib import suppress

import pytest

from pybernetes.cluster import run_dir
from tests.support.memory_limits import cluster_of, container, create_pods, python, watcher_pids
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("kubectl", "busybox", "root"), pytest.mark.timeout(600)]

KILLED = ("OOMKilled", 137)
COMPLETED = ("Completed", 0)
IDLE = ["sleep", "900"]
FILL = "busybox dd if=/dev/zero of=/dev/null count=1 bs="
HOLD_40_MIB = "import time; heap = b'x' * (40 << 20); print('holding', flush=True); time.sleep(900)"
GROW_IN_FORKS = """
import os, time
os.fork(), os.fork()
heap = b'x' * (20 << 20)
time.sleep(900)
"""
GROW_IN_DAEMON = """
import os, time
if not os.fork():
    if os.fork():
        os._exit(0)
    heap = b'x' * (100 << 20)
time.sleep(900)
"""
FILL_SHARED_MEMORY = """
import mmap, time
shared = mmap.mmap(-1, 100 << 20)
shared[::4096] = b'x' * (len(shared) // 4096)
time.sleep(900)
"""
SHARE_WITH_FORKS = """
import os, time
heap = b'x' * (40 << 20)
for _ in range(5):
    for _ in range(4):
        if not os.fork():
            time.sleep(0.1)
            os._exit(0)
    for _ in range(4):
        os.wait()
"""
SPAWN_WITH_VFORK = """
import os
heap = b'x' * (40 << 20)
for _ in range(100):
    os.waitpid(os.posix_spawn('/bin/busybox', ['true'], {}), 0)
"""
MAP_A_FILE = """
import mmap, os
with open('/data/file', 'w+b', buffering=0) as file:
    for _ in range(40):
        file.write(b'x' * (4 << 20))
        os.fsync(file.fileno())
    for _ in range(2):
        with mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as mapped:
            assert all(mapped[::4096])
"""
WRITE_A_MAPPED_FILE = """
import mmap
with open('/data/file', 'w+b') as file:
    file.truncate(100 << 20)
    with mmap.mmap(file.fileno(), 0) as mapped:
        for start in range(0, len(mapped), 4 << 20):
            mapped[start : start + (4 << 20) : 4096] = b'x' * 1024
            mapped.flush()
"""
RESERVE = """
import mmap, time
reserved = mmap.mmap(-1, 2 << 30, flags=mmap.MAP_PRIVATE)
time.sleep(0.2)
"""
FREE_LAZILY = """
import mmap, time
kept = []
for _ in range(10):
    kept.append(mmap.mmap(-1, 10 << 20, flags=mmap.MAP_PRIVATE))
    kept[-1][::4096] = b'x' * 2560
    kept[-1].madvise(8)  # MADV_FREE
time.sleep(3)  # only a sample can show that pages are freed lazily
"""
CHURN = "for _ in range(20): len(b'x' * (34 << 20))"


def pod(command, limit, volume=None):
    if volume is None:
        return {"containers": [container(command, limit)]}
    mounts = [{"name": "data", "mountPath": "/data"}]
    return {
        "containers": [container(command, limit, volumeMounts=mounts)],
        "volumes": [{"name": "data", "emptyDir": volume}],
    }


FAULTY = {
    "exits-at-once": pod(f"{FILL}100M".split(), "16Mi"),
    "barely-over": pod(f"{FILL}40M".split(), "32Mi"),
    "frees-at-once": pod(python("import time; len(b'x' * (70 << 20)); time.sleep(900)"), "64Mi"),
    "child-of-shell": pod(["sh", "-c", f"{FILL}40M && exit 0"], "32Mi"),
    "only-together": pod(python(GROW_IN_FORKS), "64Mi"),
    "shared-memory": pod(python(FILL_SHARED_MEMORY), "64Mi"),
    "memory-volume": pod(
        ["sh", "-c", "busybox dd if=/dev/zero of=/data/file bs=1M count=80 && sleep 900"],
        "64Mi",
        {"medium": "Memory"},
    ),
}
SOUND = {
    "smaller-than-the-shim": pod(["sh", "-c", "sleep 0.1"], "6Mi"),
    "barely-under": pod(f"{FILL}28M".split(), "32Mi"),
    "forks": pod(python(SHARE_WITH_FORKS), "64Mi"),
    "vforks": pod(python(SPAWN_WITH_VFORK), "64Mi"),
    "mapped-file": pod(python(MAP_A_FILE), "32Mi", {}),
    "written-mapped-file": pod(python(WRITE_A_MAPPED_FILE), "48Mi", {}),
    "reservation": pod(python(RESERVE), "32Mi"),
    "lazily-freed": pod(python(FREE_LAZILY), "48Mi"),
    "churn": pod(python(CHURN), "48Mi"),
}


@pytest.fixture(scope="module", params=["root", "rootless", "traced"])
def node(request):
    with cluster_of(request.param) as cluster:
        yield cluster


def status_of(node, name):
    return json.loads(node.kubectl("get", "pod", name, "-o=json"))["status"]


def verdicts(node, names):
    """Wait until a container of each pod has ended; return how."""

    def read():
        found = {}
        for item in json.loads(node.kubectl("get", "pods", "-o=json"))["items"]:
            for status in item["status"].get("containerStatuses", ()):
                if ended := status["state"].get("terminated"):
                    found[item["metadata"]["name"]] = (ended["reason"], ended["exitCode"])
        return {name: found.get(name) for name in names}

    until(lambda: [name for name, verdict in read().items() if verdict is None], [])
    return read()


def start(node, name, spec):
    create_pods(node, {name: spec})
    node.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=90s")


def resize(node, name, spec):
    node.kubectl("patch", "pod", name, "--subresource=resize", "-p", json.dumps({"spec": spec}))


def resize_container(node, name, limit):
    resize(node, name, {"containers": [{"name": "main", "resources": {"limits": limit}}]})


def wait_for_limit(node, name, limit):
    until(lambda: status_of(node, name)["containerStatuses"][0]["resources"].get("limits"), limit)


def exceed_in_exec(node, name, size="100M"):
    with suppress(AssertionError):  # kubectl exits with the command's code
        node.kubectl("exec", name, "--", *f"{FILL}{size}".split())
        pytest.fail("the command has survived")


def skip_if_one_process_dies(node):
    if not watcher_pids(node) and not os.path.exists("/sys/fs/cgroup/cgroup.controllers"):
        pytest.skip("cgroup v1 kills one process, and not its container")


def test_only_containers_over_their_limit_are_oom_killed(node):
    create_pods(node, SOUND)
    assert verdicts(node, SOUND) == dict.fromkeys(SOUND, COMPLETED)
    faulty = dict(FAULTY)
    if not watcher_pids(node):  # cgroup v1 would kill only one of the forks
        del faulty["only-together"]
    create_pods(node, faulty)
    assert verdicts(node, faulty) == dict.fromkeys(faulty, KILLED)
    assert not node.kubectl("get", "events", "--field-selector=reason=LimitsNotEnforced", "-o=name")


def test_a_command_or_a_daemon_over_the_limit_ends_its_container(node):
    start(node, "exec", pod(IDLE, "32Mi"))
    node.kubectl("exec", "exec", "--", *f"{FILL}24M".split())
    exceed_in_exec(node, "exec", "40M")
    skip_if_one_process_dies(node)
    pods = {
        "daemon": pod(python(GROW_IN_DAEMON), "64Mi"),
        "shell-lives-on": pod(["sh", "-c", f"sleep 0.5; {FILL}400M; sleep 900"], "16Mi"),
    }
    if not node.is_traced:
        pods["adopted-daemon"] = pods["daemon"] | {"shareProcessNamespace": True}
    create_pods(node, pods)
    assert verdicts(node, ["exec", *pods]) == dict.fromkeys(["exec", *pods], KILLED)


def test_containers_share_a_pod_level_limit(node):
    def limited(memory):
        return {"resources": {"requests": {"memory": "1Mi"}, "limits": {"memory": memory}}}

    containers = [container(python(HOLD_40_MIB), name=name) for name in ("main", "other")]
    start(node, "whole", {"containers": containers, **limited("128Mi")})
    for name in ("main", "other"):
        until(lambda name=name: node.kubectl("logs", "whole", "-c", name), "holding\n")
    resize(node, "whole", limited("64Mi"))
    until(lambda: "below current usage" in json.dumps(status_of(node, "whole")["conditions"]))
    assert status_of(node, "whole")["phase"] == "Running"
    create_pods(node, {"too-small": {"containers": containers, **limited("64Mi")}})
    assert verdicts(node, ["too-small"]) == {"too-small": KILLED}


def test_a_limit_is_resized_in_place(node):
    unlimited = container(python(HOLD_40_MIB)) | {"resources": {"requests": {"memory": "1Mi"}}}
    start(node, "resized", {"containers": [unlimited]})
    until(lambda: node.kubectl("logs", "resized"), "holding\n")
    resize_container(node, "resized", {"memory": "32Mi"})
    until(lambda: "below current usage" in json.dumps(status_of(node, "resized")["conditions"]))
    resize_container(node, "resized", {"memory": "200Mi"})
    wait_for_limit(node, "resized", {"memory": "200Mi"})
    node.kubectl("exec", "resized", "--", *f"{FILL}100M".split())
    resize_container(node, "resized", {"memory": "64Mi", "cpu": "2"})
    wait_for_limit(node, "resized", {"memory": "64Mi", "cpu": "2"})
    assert status_of(node, "resized")["containerStatuses"][0]["restartCount"] == 0
    exceed_in_exec(node, "resized", "400M")
    skip_if_one_process_dies(node)
    assert verdicts(node, ["resized"]) == {"resized": KILLED}
    if watcher_pids(node):
        warning = "--field-selector=reason=LimitsNotEnforced"
        messages = until(lambda: node.kubectl("get", "events", warning, "-o=jsonpath={..message}"))
        assert messages.startswith("cpu limits are not enforced: ")


@pytest.mark.parametrize("victim", ["watcher", "agent"])
def test_limits_hold_after_a_kill(node, victim):
    start(node, victim, pod(IDLE, "32Mi"))
    old_watchers = watcher_pids(node)
    if not old_watchers:
        pytest.skip("the kernel enforces this node's limits")
    agent_pid = run_dir.pid_of(node.directory / "run", "node-1")
    os.kill(old_watchers[0] if victim == "watcher" else agent_pid, signal.SIGKILL)
    until(lambda: watcher_pids(node) not in ([], old_watchers))
    until(lambda: node.shell(victim, "echo alive"), "alive\n", ignoring=(AssertionError,))
    exceed_in_exec(node, victim)
    assert verdicts(node, [victim]) == {victim: KILLED}
    assert len(watcher_pids(node)) == 1
