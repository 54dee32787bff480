"""The documented differences between the process runtime, as root, and containerd are real.

Each row is a pod that runs a script on both. Its outcome is the script's output, or the reason why
it has not started. The topics are those of docs/runtimes.md and docs/pod-security.md. Those
that need cgroup v2, AppArmor or reserved huge pages are in tests/hosts/test_containers.py.
"""

import json
import os
import re
from collections.abc import Mapping
from typing import Any, NamedTuple

import pytest

from pybernetes.linux.mounting import MS, mount, unmount
from tests.support.container_differential.sides import NOT_STARTED, cluster_with_images
from tests.support.image_layers import Entry, busybox, folder, image, layer, link
from tests.support.local_cluster import LocalCluster, attempt, run
from tests.support.waiting import until

pytestmark = pytest.mark.needs("containerd", "kubectl", "libseccomp", "namespaces")

Json = Mapping[str, Any]
NOTHING: Json = {}
ACCOUNTS_BYTES_MAX = 10 << 20
LINE_BYTES = 1024
MEMORY_BYTES = 64 << 20


class Row(NamedTuple):
    ours: str = "started"
    containerd: str | None = "started"
    """Both are regular expressions for the whole outcome. None if the pod cannot run there."""
    script: str = "echo started"
    init_script: str = ""
    image: str = "plain"
    security: Json = NOTHING
    volume: Json = NOTHING
    """The source of /volume. `$HOST` is the path of the fixture `host_directory`."""
    mount: Json = NOTHING
    container: Json = NOTHING
    pod: Json = NOTHING
    seccomp: Json = NOTHING
    """Additions to a Localhost profile that allows every call."""
    host_has: str = "/"
    """The row is skipped on a host without this path."""


class Side(NamedTuple):
    cluster: LocalCluster
    outcomes: Mapping[str, str]

    def outcome_of(self, name: str) -> str:
        if name not in self.outcomes:
            pytest.skip(f"the host has no {ROWS[name].host_has}")
        return self.outcomes[name]


def host_path(path: str) -> Json:
    return {"hostPath": {"path": path}}


def adding(capability: str) -> Json:
    return {"capabilities": {"add": [capability]}}


def print_mount(path: str) -> str:
    """Return a command that prints the options of a mount, and its propagation or a dash."""
    return f"""awk '$5 == "{path}" {{ print $6, $7 }}' /proc/self/mountinfo"""


WHOLE_HOST = ("--mount=/",)
PRIVILEGED = {"privileged": True}
DEVICES = {
    "created-standard-device": Row(
        script="mknod /zero c 1 5 && head -c0 /zero && echo opened",
        ours=".*Permission denied",
        containerd="opened",
    ),
    "created-device-if-privileged": Row(
        script="mknod /zero c 1 5 && head -c0 /zero && echo opened",
        security=PRIVILEGED,
        ours="opened",
        containerd="opened",
    ),
    "standard-device-is-a-mount": Row(
        script="grep -c ' /dev/zero ' /proc/mounts",
        ours="1",
        containerd="0",
    ),
    "tun-as-host-path": Row(
        script="head -c0 /volume && echo opened",
        volume=host_path("/dev/net/tun"),
        host_has="/dev/net/tun",
        ours="opened",
        containerd="opened|.*not permitted",  # early releases of runc 1.2 deny it
    ),
}
CLEARED_BY_NEWER_RUNC = "rw,relatime -|rw,nosuid,.*noexec.*"
"""runc 1.1 keeps the options of a writable mount, and 1.3 clears them."""
MOUNTS = {
    "image-volume-inside-a-volume": Row(
        image="with-volume",
        volume={"emptyDir": {}},
        init_script="touch /volume/data/from-init",
        script="ls /volume/data",
        ours="from-image",
        containerd="from-image",
    ),
    "options-of-a-volume": Row(
        script=print_mount("/volume"),
        volume=host_path("$HOST"),
        ours="rw,nosuid,nodev,noexec.*",
        containerd=CLEARED_BY_NEWER_RUNC,
    ),
    "options-of-a-read-only-volume": Row(
        script=print_mount("/volume"),
        volume=host_path("$HOST"),
        mount={"readOnly": True},
        ours="ro,nosuid,nodev,noexec.*",
        containerd="ro,relatime -",
    ),
    "options-of-shm": Row(
        script=print_mount("/dev/shm"),
        ours="rw,nosuid,nodev,noexec.*",
        containerd=CLEARED_BY_NEWER_RUNC,
    ),
    "propagation-of-the-root": Row(
        script=print_mount("/"),
        security=PRIVILEGED,
        volume=host_path("$HOST"),
        mount={"mountPropagation": "Bidirectional"},
        ours=".* -",
        containerd=r".* (shared:\d+|-)",  # private in runc 1.1
    ),
    "hosts-as-a-symlink": Row(
        image="linked-hosts",
        script="stat -c %F /etc/hosts; grep -q localhost /etc/linked && echo followed",
        ours="regular file",
        containerd="symbolic link\nfollowed",
    ),
    "host-path-on-sys": Row(
        script="stat -f -c %T /sys/firmware",
        volume=host_path("/sys"),
        mount={"mountPath": "/sys", "readOnly": True},
        host_has="/sys/firmware",
        ours="sysfs",
        containerd="tmpfs",
    ),
}
PROC = {
    "host-path-on-proc": Row(
        script="stat -c %F /proc/keys",
        volume=host_path("/proc"),
        mount={"mountPath": "/proc"},
        host_has="/proc/keys",
        ours="regular empty file",
        containerd="character special file",
    ),
    "other-volume-on-proc": Row(
        volume={"emptyDir": {}},
        mount={"mountPath": "/proc"},
        ours="StartError: .*mounting on /proc: only a procfs may cover /proc",
        containerd="StartError: .*not of type proc.*",
    ),
    "volume-linked-into-proc": Row(
        image="linked-volume",
        volume={"emptyDir": {}},
        ours="StartError: .*mounting on /proc/sysvipc: it is inside /proc",
        containerd="StartError: .*inside /proc.*",
    ),
    "volume-linked-into-proc-past-a-loop": Row(
        image="looped-volume",
        volume={"emptyDir": {}},
        ours="StartError: .*inside /proc",
        containerd="StartError: .*too many levels of symbolic links.*",
    ),
    "volume-on-dev-stdout": Row(
        script="head -c5 /dev/stdout",
        volume=host_path("/proc/version"),
        mount={"mountPath": "/dev/stdout"},
        ours="Linux",
        containerd="Linux",
    ),
    "file-of-lxcfs": Row(
        script="head -c5 /proc/uptime",
        volume=host_path("/proc/version"),
        mount={"mountPath": "/proc/uptime"},
        ours="Linux",
        containerd="Linux",
    ),
    "volume-on-the-root": Row(
        volume={"emptyDir": {}},
        mount={"mountPath": "/"},
        ours="StartError: .*would cover the container's root",
        containerd="StartError: .*",
    ),
}
NAMESPACES = {
    "changed-hostname": Row(
        pod={"hostname": "original"},
        security=adding("SYS_ADMIN"),
        init_script="hostname changed",
        script="hostname",
        ours="original",
        containerd="changed",
    ),
    # The CRI runtime refuses `hostUsers: false`.
    "mount-in-a-user-namespace": Row(
        pod={"hostUsers": False},
        security=adding("SYS_ADMIN"),
        script="mount -t tmpfs none /etc",
        ours="mount: permission denied.*",
        containerd=None,
    ),
    "hostname-in-a-user-namespace": Row(
        pod={"hostUsers": False},
        security=adding("SYS_ADMIN"),
        script="hostname changed",
        ours=".*Operation not permitted",
        containerd=None,
    ),
    "submount-without-id-mapping": Row(
        pod={"hostUsers": False},
        volume=host_path("$HOST"),
        ours="StartError: .*mounting .* with ID mapping.*: Invalid argument",
        containerd=None,
    ),
}
MEMORY_V1 = "/sys/fs/cgroup/memory"
CGROUPS = {
    "hierarchies-if-privileged": Row(
        script=f"test -e {MEMORY_V1}/release_agent && echo whole hierarchy || echo own cgroup",
        security=PRIVILEGED,
        host_has=f"{MEMORY_V1}/release_agent",
        ours="whole hierarchy",
        containerd="own cgroup",
    ),
    "swap-limit": Row(
        script=f"cat {MEMORY_V1}/memory.memsw.limit_in_bytes",
        container={"resources": {"limits": {"memory": str(MEMORY_BYTES)}}},
        host_has=f"{MEMORY_V1}/memory.memsw.limit_in_bytes",
        ours=r"\d{19}",  # no limit
        containerd=str(MEMORY_BYTES),
    ),
    "unified-hierarchy-of-a-hybrid-host": Row(
        script="grep -c '^0::.*/pod' /proc/self/cgroup",
        security=PRIVILEGED,  # so that no cgroup namespace hides the path
        host_has="/sys/fs/cgroup/unified",
        ours="0",
        containerd="1",
    ),
}
LIMITED_BY_NEWER_CONTAINERD = f"started|CreateContainerError: .*exceeds {ACCOUNTS_BYTES_MAX} bytes"
SETTINGS = {
    "largest-passwd": Row(image="largest-passwd", ours="started", containerd="started"),
    "oversized-passwd": Row(
        image="oversized-passwd",
        ours="CreateContainerError: passwd of the image has more than 10 MiB",
        containerd=LIMITED_BY_NEWER_CONTAINERD,
    ),
    "oversized-group": Row(
        image="oversized-group",
        ours="CreateContainerError: group of the image has more than 10 MiB",
        containerd=LIMITED_BY_NEWER_CONTAINERD,
    ),
    "unknown-capability": Row(
        security=adding("FLY"),
        ours="started",
        containerd="started",
    ),
    "capability-with-prefix": Row(
        script="grep CapEff /proc/self/status",
        security={"capabilities": {"drop": ["ALL"], "add": ["CAP_CHOWN"]}},
        ours="CapEff:\t0+",
        containerd="CapEff:\t0+",
    ),
    "relative-working-directory": Row(
        script="pwd",
        container={"workingDir": "bin"},
        ours="CreateContainerError: .*absolute path.*",
        containerd="StartError: .*absolute path.*",
    ),
    "selinux-options": Row(
        security={"seLinuxOptions": {"type": "unknown_t"}},
        ours="started",
        containerd="started",
    ),
}
SECCOMP = {
    "seccomp-notify": Row(
        seccomp={"syscalls": [{"names": ["sync"], "action": "SCMP_ACT_NOTIFY"}]},
        ours="CreateContainerError: seccomp action SCMP_ACT_NOTIFY is not supported.*",
        containerd="StartError: .*listenerPath.*",
    ),
    "seccomp-flags": Row(
        script="grep Seccomp: /proc/self/status",
        seccomp={"flags": ["SECCOMP_FILTER_FLAG_LOG", "SECCOMP_FILTER_FLAG_SPEC_ALLOW"]},
        ours="Seccomp:\t2",
        containerd="Seccomp:\t2|StartError: .*flags are not yet supported.*",  # before runc 1.2
    ),
    "unknown-seccomp-flag": Row(
        seccomp={"flags": ["FLY"]},
        ours="CreateContainerError: seccomp flag FLY is not supported.*",
        containerd="StartError: .*seccomp flag.*",
    ),
}
ROWS = DEVICES | MOUNTS | PROC | NAMESPACES | CGROUPS | SETTINGS | SECCOMP


@pytest.mark.parametrize("name", ROWS)
def test_the_process_runtime_behaves_as_documented(ours, name):
    outcome = ours.outcome_of(name)
    assert re.fullmatch(ROWS[name].ours, outcome, re.DOTALL), outcome


@pytest.mark.parametrize("name", [name for name, row in ROWS.items() if row.containerd])
def test_containerd_behaves_as_documented(containerd, name):
    outcome = containerd.outcome_of(name)
    assert re.fullmatch(str(ROWS[name].containerd), outcome, re.DOTALL), outcome


REMOVE_OWN_CGROUP = """
cgroup=/volume$(grep ':pids:.*/pod' /proc/self/cgroup | cut -d: -f3)
echo 1 > $cgroup/../cgroup.procs && echo 0 > $cgroup/../cgroup.procs && rmdir $cgroup
"""


@pytest.mark.needs("cgroup-v1")
@pytest.mark.parametrize("side", ["ours", "containerd"])
def test_exec_fails_on_both_after_a_container_has_removed_its_cgroup(request, side):
    cluster = request.getfixturevalue(side).cluster
    waiting = Row(
        script="read line",
        container={"stdin": True},
        pod={"terminationGracePeriodSeconds": 0},
        security=PRIVILEGED,
        volume=host_path("/sys/fs/cgroup/pids"),
    )
    cluster.kubectl("create", "-f-", stdin=json.dumps(_pod("remover", waiting)))
    until(lambda: cluster.kubectl_json("get", "pod", "remover")["status"]["phase"], "Running")
    cluster.kubectl("exec", "remover", "--", "sh", "-c", REMOVE_OWN_CGROUP)
    result = attempt("kubectl", "exec", "remover", "--", "true", env=cluster.environment)
    assert result.returncode != 0
    assert "cgroup" in result.stderr


@pytest.fixture(scope="module")
def ours(host_directory):
    with cluster_with_images(_image_archive(), "root", extra_flags=WHOLE_HOST) as cluster:
        yield _run_rows(cluster, ROWS, host_directory)


@pytest.fixture(scope="module")
def containerd(host_directory):
    rows = {name: row for name, row in ROWS.items() if row.containerd}
    with cluster_with_images(_image_archive(), "cri", extra_flags=WHOLE_HOST) as cluster:
        yield _run_rows(cluster, rows, host_directory)


@pytest.fixture(scope="module")
def host_directory(tmp_path_factory):
    """A shared mount with `nosuid` and `noexec`. The ramfs below it cannot be ID-mapped."""
    path = str(tmp_path_factory.mktemp("host"))
    mount("tmpfs", path, "tmpfs", MS.NOSUID | MS.NOEXEC)
    try:
        run("mount", "--make-shared", path)
        os.mkdir(f"{path}/below")
        mount("ramfs", f"{path}/below", "ramfs")
        yield path
    finally:
        unmount(path)


def _image_archive() -> bytes:
    """Return the images of all rows as `docker save` would."""
    line = b"root:x:0:0::/:/bin/sh".ljust(LINE_BYTES - 1) + b"\n"
    largest = line * (ACCOUNTS_BYTES_MAX // LINE_BYTES)
    files_by_image = {
        "plain": [],
        "with-volume": [Entry("volume/data/from-image")],
        "linked-hosts": [Entry("etc/linked"), link("etc/hosts", "linked")],
        "linked-volume": [link("volume", "/proc/sysvipc")],
        "looped-volume": [
            link("loop", "loop"),
            link("kernel", "/proc"),
            link("volume", "loop/../kernel/sysvipc"),
        ],
        "largest-passwd": [Entry("etc/passwd", largest)],
        "oversized-passwd": [Entry("etc/passwd", largest + b"\n")],
        "oversized-group": [Entry("etc/group", largest + b"\n")],
    }
    base = busybox()
    entries = [Entry("base.tar", base)]
    manifest = []
    for name, files in files_by_image.items():
        top = layer(folder("etc"), *files)
        volumes: Json = {"/volume/data": {}} if name == "with-volume" else {}
        config = image(base, top, packed=[base, top], Volumes=volumes).config
        entries += [Entry(f"{name}.tar", top), Entry(f"{name}.json", config)]
        layers = ["base.tar", f"{name}.tar"]
        manifest.append({"Config": f"{name}.json", "RepoTags": [f"{name}:1"], "Layers": layers})
    return layer(*entries, Entry("manifest.json", json.dumps(manifest).encode()))


def _run_rows(cluster: LocalCluster, rows: Mapping[str, Row], host_directory: str) -> Side:
    profiles = cluster.data_dir / "nodes/node-1/seccomp"
    profiles.mkdir(exist_ok=True)
    for name, row in rows.items():
        if row.seccomp:
            profile = {"defaultAction": "SCMP_ACT_ALLOW", **row.seccomp}
            (profiles / name).write_text(json.dumps(profile))
    pods = [_pod(name, row) for name, row in rows.items() if os.path.exists(row.host_has)]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": pods})
    cluster.kubectl("create", "-f-", stdin=manifest.replace("$HOST", host_directory))
    outcomes = until(lambda: _outcomes_if_complete(cluster), ignoring=(AssertionError,))
    return Side(cluster, outcomes)


def _pod(name: str, row: Row) -> Json:
    spec = {
        "restartPolicy": "Never",
        "automountServiceAccountToken": False,
        "containers": [_container("main", row.script, row)],
        **row.pod,
    }
    if row.init_script:
        spec["initContainers"] = [_container("init", row.init_script, row)]
    if row.volume:
        spec["volumes"] = [{"name": "volume", **row.volume}]
    if row.seccomp:
        profile = {"type": "Localhost", "localhostProfile": name}
        spec["securityContext"] = {"seccompProfile": profile}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def _container(name: str, script: str, row: Row) -> Json:
    volume_mount = {"name": "volume", "mountPath": "/volume", **row.mount}
    return {
        "name": name,
        "image": f"{row.image}:1",
        "imagePullPolicy": "Never",
        "command": ["/bin/sh", "-c", f"exec >/dev/termination-log 2>&1; {script}"],
        "securityContext": row.security,
        "volumeMounts": [volume_mount] if row.volume else [],
        **row.container,
    }


def _outcomes_if_complete(cluster: LocalCluster) -> dict[str, str]:
    """Return the outcome of each pod. Raises AssertionError if one has none yet."""
    pods = cluster.kubectl_json("get", "pods")["items"]
    outcomes = {pod["metadata"]["name"]: _outcome(pod) for pod in pods}
    pending = [name for name, outcome in outcomes.items() if not outcome]
    assert not pending, pending
    return outcomes


def _outcome(pod: Json) -> str:
    for status in pod["status"].get("containerStatuses", []):
        (state,) = status["state"].values()
        reason = state.get("reason")
        message: str = state.get("message", "no output").strip()
        if reason in ("Completed", "Error"):
            return message
        if reason in NOT_STARTED:
            return f"{reason}: {message}"
    return ""
