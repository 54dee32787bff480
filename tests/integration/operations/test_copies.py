"""`pybernetes save` and `up --from`, on every runtime and between root and other users."""

import json
import os
import shutil
import signal
import stat
import subprocess
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from pybernetes.cluster import run_dir
from pybernetes.linux.pids import thread_states
from pybernetes.testing.ports import free_port
from tests.support import local_containerd
from tests.support.image_layers import Entry, archive, busybox, folder, layer, link
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.requirements import require_runtime
from tests.support.rootless_user import NOBODY, rootless_user
from tests.support.small_disk import small_disk
from tests.support.waiting import POLL_MIN_S, until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("kubectl", "busybox", "root"),
    pytest.mark.timeout(300),
]

IMAGE = "localhost:1/writer:dev"
LAYERS = (
    layer(folder("old"), Entry("old/file"), Entry("removed"), Entry("private", b"own", mode=0o600)),
    layer(
        Entry("old/.wh..wh..opq"),
        Entry("old/new"),
        Entry(".wh.removed"),
        *(link("bin/" + name, "busybox") for name in ("wc", "dd", "ln", "chmod", "mkdir", "seq")),
    ),
)
WRITER = """
cd /data
if [ -e first ]; then echo $(wc -l <first) $(wc -l <last) >at-start; exec sleep 900; fi
mkdir files; echo text >files/file; chmod 640 files/file; chmod 2750 files
ln files/file files/hard; ln -s /no/where files/link
dd if=/dev/urandom of=files/sparse bs=4096 count=1 seek=262144
dd if=/dev/urandom of=large bs=1048576 count=$MIB
while [ ! -e stop ]; do echo >>first; echo >>last; sleep 0.01; done
exec sleep 900
"""
"""`first` has at most one line more than `last`, and `large` is read between them."""
LISTING = "cd /data/files; stat -c '%N %a %u %h %s' . *; cat file; ls /old /removed; true"


def manifest(mib):
    probe = {"exec": {"command": ["true"]}, "periodSeconds": 1, "failureThreshold": 1}
    container = {
        "name": "writer",
        "image": IMAGE,
        "command": ["sh", "-c", WRITER],
        "env": [{"name": "MIB", "value": str(mib)}],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "livenessProbe": probe | {"timeoutSeconds": 5},
    }
    pod = {
        "containers": [container],
        "securityContext": {"runAsUser": 1000, "runAsGroup": 1000},
        "terminationGracePeriodSeconds": 0,
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    }
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    service = {"type": "NodePort", "ports": [{"port": 8080, "nodePort": 31999}]}
    host = {
        "accessModes": ["ReadOnlyMany"],
        "capacity": {"storage": 1},
        "hostPath": {"path": "/srv"},
    }
    objects = {"Pod": pod, "PersistentVolumeClaim": claim, "Service": service}
    items = [
        {"apiVersion": "v1", "kind": kind, "metadata": {"name": "data"}, "spec": spec}
        for kind, spec in (objects | {"PersistentVolume": host}).items()
    ]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


class Cluster:
    """A cluster in a directory of its user, who runs commands with `prefix`."""

    def __init__(self, stack, directory, prefix=()):
        self.local = LocalCluster(directory)
        self.prefix = prefix
        stack.callback(self.run, "down", "--purge")

    def command(self, *arguments):
        return (PYBERNETES, *arguments, f"--data-dir={self.local.data_dir}")

    def run(self, *arguments):
        return run(PYBERNETES, *arguments, f"--data-dir={self.local.data_dir}", prefix=self.prefix)

    def up(self, *flags):
        return self.run("up", *flags, f"--owner={os.getpid()}")

    def prepare(self, *flags, mib=40):
        self.up(f"--api-port={free_port()}", *flags)
        file = self.local.data_dir / "image.tar"
        file.write_bytes(archive(IMAGE, busybox(), *LAYERS, Env=["PATH=/bin"]))
        self.run("load", file)
        self.local.kubectl("create", "-f-", stdin=manifest(mib))
        until(self.lines, ignoring=(AssertionError,))
        return self

    def shell(self, script):
        return self.local.kubectl("exec", "data", "--", "sh", "-c", script)

    def lines(self):
        return int(self.shell("wc -l </data/last"))

    def stop_writing(self):
        self.shell(": >/data/stop")

    def restarts(self):
        status = self.local.kubectl_json("get", "pod", "data")["status"]
        return status["containerStatuses"][0]["restartCount"]


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


def cluster_of(kind, stack, directory):
    """Return a cluster that does not exist yet, the flags of its kind, and a directory for it."""
    if kind.startswith("rootless"):
        user = stack.enter_context(rootless_user())
        if kind == "rootless-one-id":
            user.set_subordinate_ids(0)
        flags = ["--full", "--accept-gap=user-ids"]
        return Cluster(stack, user.home / "cluster", user.prefix), flags, user.home
    require_runtime(kind)
    directory.mkdir()
    flags = [f"--runtime={kind}", "--images=always"]
    if kind == "cri":
        socket = stack.enter_context(local_containerd.local_containerd(directory / "cri"))
        flags.append(f"--cri-socket={socket}")
    if kind == "docker":
        stack.callback(subprocess.run, ["docker", "rmi", IMAGE], capture_output=True, check=False)
    return Cluster(stack, directory / "cluster"), flags, directory


@pytest.mark.parametrize(
    ("source", "targets"),
    [
        ("process", "rootless beside"),
        ("rootless", "rootless-one-id"),
        ("rootless-one-id", "process"),
        pytest.param("docker", "rootless beside", marks=pytest.mark.docker),
        ("cri", "beside"),
    ],
)
def test_a_copy_has_the_files_of_one_instant(source, targets, stack, tmp_path):
    original, flags, home = cluster_of(source, stack, tmp_path / "source")
    before_save = original.prepare(*flags).lines()
    said = original.run("save", saved := home / "saved.tar")
    after_save = original.lines()
    until(lambda: original.lines() > after_save)
    original.stop_writing()
    assert "its mode is 0600" in said
    assert "hostPath '/srv' (PV data)" in said
    assert stat.S_IMODE(saved.stat().st_mode) == 0o600
    assert saved.stat().st_size < 60 << 20

    for target in targets.split():
        with ExitStack() as inner:
            if target == "beside":
                copy = Cluster(inner, home / "copy")
                directory = home
            else:
                copy, _, directory = cluster_of(target, inner, tmp_path / "target")
            os.chown(file := shutil.copy(saved, directory / "copied.tar"), NOBODY, NOBODY)
            assert "31999 (NodePort of Service default/data)" in copy.up(f"--from={file}")
            first, last = map(int, until(partial(copy.shell, "cat /data/at-start; true")).split())
            assert before_save <= last <= after_save
            assert last <= first <= last + 1
            assert_equal_and_independent(copy, original)
    assert original.restarts() == 0


def assert_equal_and_independent(copy, original):
    assert copy.shell(LISTING) == original.shell(LISTING)
    assert int(copy.shell("stat -c %b /data/files/sparse")) < 100
    assert copy.shell("echo changed >/data/files/hard; cat /data/files/file") == "changed\n"
    assert original.shell("cat /data/files/file") == "text\n"
    for cluster in (original, copy):
        address = cluster.local.kubectl("get", "service", "data", "-o=jsonpath={.spec.clusterIP}")
        assert address[:6] == cluster.local.spec.service_cidr[:6]
    # A rootless cluster's private range exists only in its own network, so it may repeat.
    assert copy.local.spec.host_service_cidr != original.local.spec.host_service_cidr


@pytest.mark.parametrize("runtime", [pytest.param("docker", marks=pytest.mark.docker), "cri"])
def test_a_copy_never_moves_a_tag_of_the_engine(runtime, stack, tmp_path):
    original, flags, home = cluster_of(runtime, stack, tmp_path / "source")
    original.prepare(*flags, mib=1).stop_writing()
    original.run("save", saved := home / "saved.tar")
    rebuilt = archive(IMAGE, busybox(), *LAYERS, layer(Entry("rebuilt")), Env=["PATH=/bin"])
    (file := home / "rebuilt.tar").write_bytes(rebuilt)
    for name in ("unchanged", "rebuilt"):
        with ExitStack() as inner:
            copy = Cluster(inner, home / name)
            assert (IMAGE in copy.up(f"--from={saved}")) == (name == "rebuilt")
            assert ("rebuilt" in copy.shell("ls /")) == (name == "rebuilt")
        original.run("load", file)


def test_a_rootless_kind_cluster_is_copied_with_its_mirror_pods(stack):
    user = stack.enter_context(rootless_user())
    original, copy = (
        Cluster(stack, user.home / "data/clusters" / name, user.prefix)
        for name in ("kind-kind", "kind-copy")
    )
    user.run("kind", "create", "cluster", f"--kubeconfig={user.home}/config")
    original.run("save", "saved.tar")
    copy.up("--from=saved.tar")
    assert user.run("kind", "get", "clusters").split() == ["copy", "kind"]
    pods = copy.local.kubectl("get", "pods", "--all-namespaces", "--no-headers").splitlines()
    assert {tuple(line.split()[2:4]) for line in pods} == {("1/1", "Running")}


def writer_pid(cluster):
    (state,) = cluster.local.data_dir.glob("nodes/*/pods/*/containers/writer/0/state.json")
    return json.loads(state.read_text())["pid"]


def test_an_interrupted_save_keeps_the_file_and_the_pods(stack, tmp_path):
    require_runtime("process")
    cluster = Cluster(stack, tmp_path / "cluster")
    pid = writer_pid(cluster.prepare("--runtime=process", "--images=always", mib=400))
    cluster.stop_writing()
    (directory := tmp_path / "archives").mkdir()
    cluster.run("save", file := directory / "saved.tar")
    before = file.stat()

    def paused_save():
        save = subprocess.Popen(cluster.command("save", file), stderr=subprocess.PIPE, text=True)
        stack.enter_context(save)
        stack.callback(save.kill)
        tasks = Path(f"/proc/{save.pid}/task")  # a child reads the volumes
        while thread_states(pid) != {"T"} or not any(map(Path.read_text, tasks.glob("*/children"))):
            assert save.poll() is None
            time.sleep(POLL_MIN_S)
        save.send_signal(signal.SIGSTOP)
        return save

    def assert_unharmed():
        until(lambda: thread_states(pid) != {"T"})
        assert os.path.samestat(file.stat(), before)
        assert file.stat().st_mtime_ns == before.st_mtime_ns

    paused_save().kill()
    assert_unharmed()

    (save := paused_save()).terminate()
    save.send_signal(signal.SIGCONT)
    assert save.communicate()[1].endswith("pybernetes: interrupted\n")
    assert_unharmed()
    assert os.listdir(directory) == ["saved.tar"]

    save = paused_save()
    os.kill(pid, signal.SIGCONT)
    save.send_signal(signal.SIGCONT)
    assert f"another program has resumed process {pid}" in save.communicate()[1]

    save = paused_save()
    cluster.local.kill("node-1")
    assert_unharmed()
    save.send_signal(signal.SIGCONT)
    assert "cannot keep the volumes of node-1 unchanged" in save.communicate()[1]
    assert_unharmed()
    assert os.listdir(directory) == ["saved.tar"]
    assert cluster.restarts() == 0

    copy = Cluster(stack, tmp_path / "copy")
    with subprocess.Popen(copy.command("up", f"--from={file}"), stdout=subprocess.PIPE) as up:
        while not any(copy.local.data_dir.glob("nodes/*/local-volumes")):
            assert up.poll() is None
            time.sleep(POLL_MIN_S)
        up.kill()
        up.communicate()  # until its fork has ended too
    assert "The cluster is up" in copy.up(f"--from={file}")

    with small_disk(tmp_path / "small", 100) as disk:
        for command, cause in (
            (cluster.command("save", disk / "saved.tar"), "No space left on device"),
            ((PYBERNETES, "up", f"--from={file}", f"--data-dir={disk}/copy"), r"need 4\d\d MB"),
            ((PYBERNETES, "up", f"--from={file}", f"--data-dir={disk}"), r"need 4\d\d MB"),
        ):
            with pytest.raises(AssertionError, match=cause):
                run(*command)
            assert os.listdir(disk) == []
    assert_unharmed()


def test_a_stopped_cluster_is_saved_and_bad_archives_leave_nothing(stack, tmp_path):
    original, copy = (Cluster(stack, tmp_path / name) for name in ("original", "copy"))
    original.up("--runtime=fake", "--nodes=2", f"--api-port={free_port()}")
    original.local.kubectl("create", "secret", "generic", "kept", "--from-literal=key=value")
    pid_files = original.local.spec.run
    run_dir.end([run_dir.supervisor_pid(pid_files)], 0)
    run_dir.end(run_dir.running_pids(pid_files).values(), 0)
    with pytest.raises(AssertionError, match="services were killed"):
        original.run("save", tmp_path / "saved.tar")
    original.run("down")
    original.run("save", good := tmp_path / "saved.tar")
    content = good.read_bytes()
    file = tmp_path / "bad.tar"
    for cause, bad, *flags in (
        ("truncated", content[:-2000]),
        ("damaged", content.replace(b"kube-system", b"kube-sistem")),
        ("not a backup archive", layer(Entry("../../file"))),
        ("format 3.*upgrade", content.replace(b'{"format":2', b'{"format":3')),
        ("needs the node node-2", content, "--nodes=1"),
        ("cannot be downgraded", content, "--kubernetes-version=1.31"),
    ):
        file.write_bytes(bad)
        with pytest.raises(AssertionError, match=cause):
            copy.up(f"--from={file}", *flags)
        assert not copy.local.data_dir.exists()
    with pytest.raises(AssertionError, match="would leave out this archive's volumes"):
        copy.run("restore", good)
    with pytest.raises(AssertionError, match=r"there is a cluster in .* already"):
        original.up(f"--from={good}")

    copy.up(f"--from={good}")
    copy.run("down")
    copy.up()
    assert copy.local.kubectl("get", "secret", "kept", "-o=jsonpath={.data.key}") == "dmFsdWU="
