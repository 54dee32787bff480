"""A cluster whose processes were killed and whose files are gone is removed by its path alone.

Each test has a lab machine, so it can compare all of that host's state with the state before.
"""

import json
import os
import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import pytest

from pybernetes.linux.temporary import temporary_directory
from tests.support.local_containerd import NAMESPACE, LocalContainerd
from tests.support.machines.clusters import IMAGE, READY_TIMEOUT, busybox_archive
from tests.support.machines.docker import start_docker
from tests.support.machines.lab import Lab, Machine
from tests.support.machines.router import INTERFACE
from tests.support.paths import ROOT
from tests.support.rootless_user import FIRST_ID, ID_COUNT, NO_USER_NAMESPACES, NOBODY
from tests.support.waiting import until

pytestmark = [
    pytest.mark.invariant,
    pytest.mark.needs("busybox", "setpriv", "iptables"),
    pytest.mark.timeout(300),
]

AS_USER = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
PROCESS = "--runtime=process"
ODD_NAME = 'a "b" ä'
CALL = """
import json, sys
from pathlib import Path
from pybernetes.cluster import remains
result = getattr(remains, sys.argv[1])(*map(Path, sys.argv[2:]))
print(json.dumps(result, default=lambda paths: sorted(map(str, paths))))
"""
STATE = """
import json
from tests.support.interrupted_clusters import leaks
print(json.dumps([*leaks.kernel_objects(), *leaks.running()]))
"""
OUTLIVES_SHIM = "(setsid sleep 900 &); sleep 901 & exec setpriv --pdeathsig=clear sleep 902"


class Cluster:
    """A cluster on a machine. `prefix` precedes the commands of its user."""

    def __init__(self, machine: Machine, data_dir: Path, prefix: Sequence[str] = ()) -> None:
        self.machine = machine
        self.data_dir = data_dir
        self.prefix = prefix

    def run(self, *command, **options) -> str:
        home = self.data_dir.parent
        variables = {
            "HOME": str(home),
            "XDG_STATE_HOME": str(home),
            "XDG_DATA_HOME": "",
            "PYBERNETES_IMAGE_STORE": "",
            "PYBERNETES_DATA_DIR": str(self.data_dir),
            "KUBECONFIG": str(self.data_dir / "kubeconfig"),
        }
        return self.machine.run("env", "-C/", *self.prefix, *command, env=variables, **options)

    def load_image(self) -> None:
        archive = self.data_dir.parent / "image.tar"
        self.machine.path(archive).write_bytes(busybox_archive())
        self.machine.path(archive).chmod(0o644)
        self.run("pybernetes", "load", archive)

    def start_pods(self, *pods: dict) -> None:
        service = {"type": "NodePort", "externalIPs": ["198.51.100.7"], "ports": [{"port": 80}]}
        objects = [
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": service},
            {
                "apiVersion": "networking.k8s.io/v1",
                "kind": "NetworkPolicy",
                "metadata": {"name": "closed"},
                "spec": {"podSelector": {}},
            },
        ]
        for number, spec in enumerate(pods):
            metadata = {"name": f"pod-{number}"}
            objects.append({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        self.run("kubectl", "create", "-f-", stdin="\n".join(map(json.dumps, objects)))
        self.run("kubectl", "wait", "pods", "--all", "--for=condition=Ready", READY_TIMEOUT)

    def remains(self, function: str):
        paths = () if function == "data_directories" else (self.data_dir,)
        return json.loads(self.run(sys.executable, "-c", CALL, function, *paths))

    def wipe(self) -> None:
        """Delete all that is not mounted, as `rm` does."""
        self.machine.attempt("rm", "-rf", "--one-file-system", self.data_dir)


@pytest.fixture
def home() -> Iterator[Path]:
    """A directory of the ordinary user."""
    with temporary_directory(parent=Path("/tmp")) as directory:
        os.chown(directory, NOBODY, NOBODY)
        yield directory


@pytest.fixture
def machine(home: Path, lab: Lab) -> Machine:
    """A machine, which is powered off before `home` is removed."""
    machine = lab.add("one")
    machine.run("ip", "-6", "address", "flush", "dev", INTERFACE)  # it would change by itself
    ranges = home / "ranges"
    ranges.write_text(f"{NOBODY}:{FIRST_ID}:{ID_COUNT}\n")
    for name in ("subuid", "subgid"):
        machine.run("mount", "--bind", ranges, f"/etc/{name}")
    return machine


def pod(script: str = "sleep 900 & exec sleep 901", *, has_volumes: bool = True, **fields) -> dict:
    container = {"name": "main", "image": IMAGE, "command": ["sh", "-c", script]}
    if not has_volumes:
        return {"containers": [container], **fields}
    container["volumeMounts"] = [
        {"name": "memory", "mountPath": "/mnt"},
        {"name": "disk", "mountPath": "/tmp", "subPath": "part"},
    ]
    volumes = [
        {"name": "memory", "emptyDir": {"medium": "Memory"}},
        {"name": "disk", "emptyDir": {}},
    ]
    return {"containers": [container], "volumes": volumes, **fields}


def state(machine: Machine) -> set[str]:
    """Return the machine's processes, mounts, links, routes, rules, cgroups and sockets."""
    return set(json.loads(machine.run(sys.executable, "-c", STATE, env={"PYTHONPATH": str(ROOT)})))


def assert_returns_to(machine: Machine, before: set[str]) -> None:
    def difference() -> list[str]:
        now = state(machine)
        lost = {line for line in before - now if not is_deleted_mount_point(line)}
        return sorted((now - before) | lost)

    until(difference, [])


def is_deleted_mount_point(line: str) -> bool:
    """A machine inherits the mounts of other tests' containers, which end with their directory."""
    return line.startswith("mount ") and not os.path.exists(line.removeprefix("mount "))


def kill_programs(machine: Machine, spared: set[int], *, with_shims: bool = True) -> None:
    """Kill all new processes of Pybernetes at one instant, and leave those of pods."""
    victims = []
    for pid in machine.pids() - spared:
        with suppress(FileNotFoundError, ProcessLookupError):
            command = machine.path(f"/proc/{pid}/cmdline").read_bytes()
            if command.startswith(b"pybernetes") or (with_shims and b"/shim/main.py" in command):
                victims.append(pid)
    for number in (signal.SIGSTOP, signal.SIGKILL):
        for pid in victims:
            with suppress(FileNotFoundError, ProcessLookupError):
                machine.kill(pid, number)


KINDS = {
    "root-host-programs": (
        (),
        ["--images=never", "--nodes=2"],
        [pod(OUTLIVES_SHIM), pod(OUTLIVES_SHIM, hostPID=True)],
    ),
    "root": ((), ["--nodes=2"], [pod(), pod(hostNetwork=True), pod(hostUsers=False)]),
    "machines": ((), ["--multi-machine"], [pod()]),
    "rootless-host-programs": (AS_USER, ["--images=never"], [pod(OUTLIVES_SHIM)]),
    "rootless": (AS_USER, [], [pod(), pod(securityContext={"runAsUser": 1000})]),
    "plain": (AS_USER, ["--images=never", "--rootless-network=host"], [pod(has_volumes=False)]),
    "traced": ((*AS_USER, *NO_USER_NAMESPACES), [], [pod()]),
}
"""The prefix of a cluster's commands, the flags of `up`, and the pods."""


@pytest.mark.parametrize("kills_shims", [False, True])
@pytest.mark.parametrize("kind", KINDS)
def test_a_killed_and_wiped_cluster_is_removed(machine, home, kind, kills_shims):
    prefix, flags, pods = KINDS[kind]
    before = state(machine)
    cluster = Cluster(machine, home / ODD_NAME, prefix)
    assert cluster.remains("exist") is False
    cluster.run("pybernetes", "up", PROCESS, "--accept-gap=network-policy", *flags)
    cluster.prefix = AS_USER if prefix else ()
    if "--images=never" not in flags:
        cluster.load_image()
    cluster.start_pods(*pods)
    assert cluster.remains("data_directories") == [str(cluster.data_dir)]

    kill_programs(machine, spared=set(), with_shims=kills_shims)
    if not kills_shims:
        machine.freeze()
        assert cluster.remains("exist") is True
    cluster.wipe()
    cluster.remains("remove")

    assert cluster.remains("find") == []
    assert_returns_to(machine, before)


def test_neighbours_and_the_users_own_things_stay(machine, home):
    cluster = Cluster(machine, home / "data")
    volumes = cluster.data_dir / "nodes/node-1/volumes"
    neighbours = [Cluster(machine, home / name) for name in ("data 2", "data/clusters/inner")]
    cluster.data_dir.mkdir()
    machine.run("mount", "-t", "tmpfs", "users-data", cluster.data_dir)
    machine.run("mkdir", cluster.data_dir / "clusters")
    for neighbour in neighbours:
        neighbour.run("pybernetes", "up", PROCESS)
        neighbour.load_image()
        neighbour.start_pods(pod())
    shared = home / "shared"
    (shared / "part/disk").mkdir(parents=True)
    machine.run("mount", "--bind", "--make-shared", shared, shared)
    machine.run("mount", "-t", "tmpfs", "users-disk", shared / "part/disk")
    title = f"pybernetes supervise --data-dir {cluster.data_dir}"
    machine.start("env", f"-C{cluster.data_dir}", "sh", "-c", "sleep 777; :", title)
    machine.start(*AS_USER, "bash", "-c", 'exec -a "$0" cat < <(sleep 777)', title)
    decoys = {f"sh) sh -c sleep 777; : {title}", f"cat) {title}"}
    until(lambda: decoys <= {line.partition(" (")[2] for line in state(machine)})
    # The shim of a new container has a fork, which soon exits.
    until(lambda: sum("/shim/main.py run " in line for line in state(machine)), len(neighbours))
    spared = machine.pids()
    before = state(machine)
    cluster.run("pybernetes", "up", PROCESS, f"--mount={shared}")
    cluster.load_image()
    machine.run("mkdir", "-p", volumes)
    machine.run("mount", "-t", "tmpfs", "users-volumes", volumes)
    spec = pod()
    spec["volumes"][1] = {"name": "disk", "hostPath": {"path": str(shared)}}
    cluster.start_pods(spec)

    kill_programs(machine, spared)
    cluster.remains("remove")

    assert_returns_to(machine, before | {f"mount {volumes}"})
    for neighbour in neighbours:
        assert neighbour.run("kubectl", "exec", "pod-0", "--", "echo", "alive") == "alive\n"


@pytest.mark.parametrize("user", [(), AS_USER], ids=["root", "rootless"])
@pytest.mark.parametrize("namespaces", ["--mount", "--net"])
def test_a_cluster_with_the_same_path_in_another_namespace_stays(machine, home, namespaces, user):
    set_up = {"--mount": f"mount -t tmpfs other {home}", "--net": "ip link set lo up"}[namespaces]
    machine.start("unshare", namespaces, "sh", "-c", f"{set_up}; exec sleep 999")
    (pid,) = until(lambda: machine.attempt("pgrep", "-fx", "sleep 999").stdout.split())
    twin = Cluster(machine, home / "data", ("nsenter", f"-t{pid}", namespaces, *user))
    # Its mounts hide an image's archive.
    twin.run("pybernetes", "up", PROCESS, "--images=never", "--accept-gap=network-policy")
    twin.start_pods(pod())
    cluster = Cluster(machine, twin.data_dir, user)

    def mounts() -> list[str]:
        """Leave out the copies of the host's mounts, which end when other tests remove them."""
        lines = twin.run("cat", "/proc/self/mountinfo").splitlines()
        return [line for line in lines if str(home) in line]

    before = mounts()

    assert (cluster.remains("data_directories"), cluster.remains("find")) == ([], [])
    (supervisor,) = machine.run("pgrep", "-f", "^pybernetes supervise").split()
    machine.kill(int(supervisor))
    assert cluster.remains("find") == []
    cluster.remains("remove")

    assert twin.run("kubectl", "exec", "pod-0", "--", "echo", "alive") == "alive\n"
    assert mounts() == before


def test_a_cluster_that_has_taken_over_the_ranges_keeps_its_rules(machine, home):
    ranges = ("--pod-cidr=10.200.0.0/16", "--service-cidr=10.201.0.0/16")
    empty_host = state(machine)
    dead = Cluster(machine, home / "dead")
    dead.run("pybernetes", "up", PROCESS, *ranges)
    kill_programs(machine, spared=set())
    (bridge,) = [line.split()[1] for line in dead.remains("find") if line.startswith("link")]
    machine.run("ip", "link", "delete", bridge)
    heir = Cluster(machine, home / "heir")
    heir.run("pybernetes", "up", PROCESS, *ranges)
    kill_programs(machine, spared=set())  # so not even a reservation protects its rules

    dead.remains("remove")

    tables = machine.run("nft", "list", "tables")
    assert ("pybernetes-nat-10.200.0.0" in tables, bridge in tables) == (True, False)
    assert "10.201.0.0/16" in machine.run("ip", "route", "show", "table", "local")
    heir.remains("remove")
    assert_returns_to(machine, empty_host)


@pytest.mark.needs("dockerd", "systemd")
def test_containers_and_the_network_in_docker_are_removed(home, lab):
    machine = lab.add_with_systemd("one")
    start_docker(machine)
    cluster = Cluster(machine, home / "data")
    networks = machine.run("docker", "network", "ls", "--quiet")
    cluster.run("pybernetes", "up", "--runtime=docker")
    cluster.load_image()
    cluster.start_pods(pod(), pod(hostNetwork=True))
    stranger = machine.run("docker", "run", "--detach", "--network=none", IMAGE, "sleep", "900")
    list_all = ("docker", "ps", "--all", "--quiet", "--no-trunc")

    kill_programs(machine, spared=set())
    cluster.run("pybernetes", "down")
    assert machine.run("docker", "ps", "--quiet", "--no-trunc") == stranger
    assert len(machine.run(*list_all).split()) == 3
    cluster.run("pybernetes", "up")
    cluster.run("kubectl", "wait", "pods", "--all", "--for=condition=Ready", READY_TIMEOUT)
    until(lambda: len(machine.run("docker", "ps", "--quiet").split()), 5)
    kill_programs(machine, spared=set())
    cluster.wipe()
    machine.env["DOCKER_HOST"], address = "unix:///run/none.sock", machine.env["DOCKER_HOST"]
    cluster.remains("remove")
    machine.env["DOCKER_HOST"] = address

    assert (machine.run(*list_all), cluster.remains("find")) == (stranger, [])
    assert machine.run("docker", "network", "ls", "--quiet") == networks


@pytest.mark.needs("containerd", "systemd")
def test_sandboxes_in_containerd_are_removed(home, lab):
    machine = lab.add_with_systemd("one")  # runc needs all cgroup controllers
    containerd = LocalContainerd(home / "cri")
    machine.start("containerd", "--config", home / "cri/config.toml")
    ctr = ("ctr", "--address", home / "cri/c.sock", "--namespace", NAMESPACE)
    until(lambda: machine.attempt(*ctr, "version").returncode, 0)
    containerd.load_images()
    (home / "image.tar").write_bytes(busybox_archive())
    machine.run(*ctr, "images", "import", home / "image.tar")
    cluster = Cluster(machine, home / "data")
    cluster.run("pybernetes", "up", "--runtime=cri", f"--cri-socket={containerd.address}")
    cluster.start_pods(pod())

    kill_programs(machine, spared=set())
    cluster.wipe()
    cluster.remains("remove")

    assert machine.run(*ctr, "containers", "list", "--quiet") == ""
    assert machine.run("ls", "/run/pybernetes/cni") == ""
    assert cluster.remains("find") == []
