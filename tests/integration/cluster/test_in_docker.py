"""`pybernetes up --in-docker`. The host side runs as on macOS, without /proc and Linux's calls."""

import json
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from pybernetes.cluster import data_dirs, run_dir
from pybernetes.operations.in_docker import container
from tests.support import base_image
from tests.support.machines.clusters import IMAGE, READY_TIMEOUT, busybox_archive
from tests.support.waiting import until

WITHOUT_LINUX = (sys.executable, "-m", "tests.support.without_linux")
PLUGIN_TEST = "def test_it(pyb_cluster): pass"
GREET_HOST = "nc host.minikube.internal 8099 -e echo hello"
BUILD_TIMEOUT_S = 900
WEB = f"""
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata: {{name: web}}
  spec:
    selector: {{matchLabels: {{app: web}}}}
    template:
      metadata: {{labels: {{app: web}}}}
      spec:
        terminationGracePeriodSeconds: 1
        containers:
        - name: web
          image: {IMAGE}
          command: [sh, -c, "echo hello >/tmp/index.html; exec httpd -f -h /tmp"]
          ports: [{{containerPort: 80, hostPort: 8081}}]
- apiVersion: v1
  kind: Service
  metadata: {{name: web, annotations: {{pybernetes.io/publish: "9000:80"}}}}
  spec: {{type: NodePort, selector: {{app: web}}, ports: [{{port: 80, nodePort: 30080}}]}}
- apiVersion: networking.k8s.io/v1
  kind: Ingress
  metadata: {{name: web}}
  spec: {{defaultBackend: {{service: {{name: web, port: {{number: 80}}}}}}}}
"""


@pytest.mark.quick
def test_commands_suggest_a_fix_without_linux_and_docker(tmp_path):
    def error(*arguments):
        environment = {"PATH": "", "PYBERNETES_DATA_DIR": str(tmp_path)}
        command = (*WITHOUT_LINUX, "pybernetes", *arguments)
        return subprocess.run(command, env=environment, capture_output=True, text=True).stderr

    assert error("up").endswith("run a cluster in Docker with `pybernetes up --in-docker`\n")
    assert "the docker command is not installed. Fix: install" in error("up", "--in-docker")
    assert list(tmp_path.iterdir()) == []


class Host:
    """A user's machine with Docker."""

    def __init__(self, machine):
        self.machine = machine
        self.ca = machine.directory / "ca.pem"
        self.ca.write_text("# the company's CA\n")
        base_image.start_docker(machine)

    def attempt(self, *arguments, **variables):
        env = {"PYTHONPATH": str(self.machine.directory), "SSL_CERT_FILE": str(self.ca)}
        command = (*WITHOUT_LINUX, "pybernetes", *arguments)
        return self.machine.attempt(*command, env=env | variables, timeout_s=BUILD_TIMEOUT_S)

    def run(self, *arguments, **variables):
        result = self.attempt(*arguments, **variables)
        print(arguments, result.stdout, result.stderr, sep="\n")
        assert result.returncode == 0, result.stderr
        return result.stdout

    def create(self, *arguments, **variables):
        return self.run("up", "--in-docker", "--base-image=base", *arguments, **variables)

    def status(self, *arguments):
        return json.loads(self.run("status", "--json", *arguments))

    def wait_for_page(self, port):
        url = f"http://127.0.0.1:{port}/"
        until(lambda: self.machine.attempt("curl", "-s", url).stdout, "hello\n")


@pytest.mark.timeout(1800)
@pytest.mark.needs("dockerd", "iptables", "systemd", "kubectl", "curl")
def test_cluster_in_docker_behaves_like_a_native_cluster(lab):
    host = Host(machine := lab.add_with_systemd("host"))
    failed = host.attempt("up", "--in-docker", "--base-image=Invalid")
    assert "cannot build the image" in failed.stderr
    assert not machine.data_dir.exists()

    (tokens := machine.directory / "tokens.csv").write_text("secret,alice,1\n")
    with machine.socket() as busy:
        busy.bind(("127.0.0.1", 9000))
        busy.listen()
        output = host.create(PYBERNETES_APISERVER_TOKEN_FILE=str(tokens))
        assert f"export KUBECONFIG={machine.kubeconfig}\n" in output
        check_ports(host)
    check_container(machine, host.ca)
    check_commands(host)
    check_upgrade(host)
    check_restore(host)
    check_second_cluster(host)
    check_deleted_directory(host)

    host.run("down", "--purge")
    assert not machine.data_dir.exists()
    assert machine.run("docker", "ps", "--all", "--quiet") == ""
    assert machine.run("docker", "volume", "ls", "--quiet") == ""
    assert machine.run("docker", "images", "--all", "--format={{.Repository}}") == "base\n"


def check_ports(host):
    machine = host.machine
    (archive := machine.directory / "busybox.tar").write_bytes(busybox_archive())
    assert IMAGE in host.run("load", archive)
    machine.kubectl("apply", "-f", "-", stdin=WEB)
    machine.kubectl("rollout", "status", "deployment/web", READY_TIMEOUT)
    for port in (80, 8081, 30080):
        host.wait_for_page(port)
    moved = host.status()["docker"]["moved_ports"]
    assert list(moved) == ["9000"]
    host.wait_for_page(moved["9000"])
    assert machine.kubectl("exec", "deployment/web", "--", "wget", "-qO-", "web") == "hello\n"
    with machine.socket() as server:
        server.bind(("", 8099))
        server.listen()
        machine.kubectl("exec", "deployment/web", "--", "sh", "-c", GREET_HOST)
        with server.accept()[0] as client:
            assert client.recv(9) == b"hello\n"
    rows = [each.split() for each in machine.path("/proc/1/net/tcp").read_text().splitlines()]
    assert {each[1].partition(":")[0] for each in rows if each[3] == "0A"} == {"0100007F"}


def check_container(machine, ca):
    def cat(path):
        return machine.run("docker", "exec", container.of(machine.data_dir).name, "cat", path)

    mounts = {row[4]: row[5:] for row in map(str.split, cat("/proc/1/mountinfo").splitlines())}
    assert all(mounts[each][1].startswith("shared:") for each in ("/", container.VOLUME_DIR))
    modules = [options[0][:2] for path, options in mounts.items() if path.endswith("/lib/modules")]
    assert modules == ["ro"] * machine.path("/lib/modules").is_dir()
    assert cat(f"{container.HOST_FILES}{ca}") == cat("/src/pip-ca.pem") == ca.read_text()


def check_commands(host):
    machine = host.machine
    with tarfile.open(archive := machine.directory / "busybox.tar") as files:
        (unpacked := machine.directory / "image").mkdir()
        for each in files:
            (unpacked / each.name).write_bytes(files.extractfile(each).read())
    assert IMAGE in host.run("load", unpacked)
    machine.run("docker", "load", f"--input={archive}")
    host.run("load", IMAGE, "--as=other:1")
    (unpacked / "Dockerfile").write_text(f"FROM {IMAGE}\nRUN echo built >/file")
    machine.pybernetes("build", "--tag=built:1", str(unpacked))
    assert "`pybernetes build" in host.attempt("build", "--tag=built:2", unpacked).stderr
    assert "built:1" in host.run("images")
    machine.run("docker", "image", "rm", IMAGE)
    assert "other:1" in host.run("images", "--name=default")
    assert Path(host.status()["grpc"]["key"]).is_file()
    assert f"export KUBECONFIG={machine.kubeconfig}\n" in host.run("env")
    assert "server: https://127.0.0.1:6443" in host.run("kubeconfig")
    assert host.run("why").startswith("No findings for the cluster.\n")
    assert host.run("why", "--kubeconfig", machine.kubeconfig) == host.run("why")
    assert "dns" in host.run("doctor").lower()
    last_line = ("logs", "apiserver", "--tail=1")
    assert host.run(*last_line).startswith("timestamp=")
    command = (*WITHOUT_LINUX, "pybernetes", *last_line, "-f")
    with machine.start(*command, stdout=subprocess.PIPE) as logs:  # ends with its pipe
        assert logs.stdout.readline().startswith("timestamp=")
    container = host.status()["docker"]["container"]
    until(lambda: "--tail=1" in machine.run("docker", "top", container), False)
    command = (*WITHOUT_LINUX, "pybernetes", "console", "--no-browser")
    with machine.start(*command, stdout=subprocess.PIPE) as console:
        assert console.stdout.readline().endswith("6443 as kubernetes-admin.\n")
        console.kill()
    (test := machine.directory / "test_it.py").write_text(PLUGIN_TEST)
    flags = (f"--rootdir={machine.directory}", f"--pyb-kubeconfig={machine.kubeconfig}")
    machine.run(*WITHOUT_LINUX, "pytest", *flags, test)
    host.run("rotate", "start")
    host.run("rotate", "finish", "--force")
    until(lambda: machine.attempt("kubectl", "get", "nodes").returncode, 0)

    machine.kill(run_dir.supervisor_pid(machine.data_dir / "run"))
    until(lambda: json.loads(host.run("list", "--json"))[0]["state"], "unsupervised")
    assert "ports are not forwarded" in host.attempt("status").stdout
    host.run("up", "--nodes=2")
    assert len(machine.kubectl_json("get", "nodes")["items"]) == 2


def check_upgrade(host):
    """A changed package builds a new image on the cached dependencies and keeps the settings."""
    machine = host.machine
    package = machine.directory / "pybernetes"
    checkout = Path(container.__file__).parents[3]
    copied = (checkout / each for each in ("pybernetes", "deploy", "constraints.txt"))
    machine.run("cp", "-rL", *copied, machine.directory)  # first on the PYTHONPATH
    (package / "changed.py").touch()
    layers = "--format={{slice .RootFS.Layers 0 3}}"
    (old,) = machine.run("docker", "images", "--quiet", "pybernetes-in-docker").split()
    dependencies = machine.run("docker", "inspect", layers, old)
    in_container = ("docker", "exec", container.of(machine.data_dir).name, "sh", "-c")
    machine.run(*in_container, "mkdir /data && echo kept >/data/row")
    pretend_root_of_container(machine)
    assert "restarting the cluster" in host.run("up")
    rows = machine.run(*in_container, f"cat {container.DATA_DIR}/nodes/*/host-paths/data/row")
    assert rows.split() == ["kept", "kept"]
    (new,) = machine.run("docker", "images", "--quiet", "pybernetes-in-docker").split()
    assert new != old
    assert machine.run("docker", "inspect", layers, new) == dependencies
    server = (
        "--server=https://127.0.0.1:6443",
        f"--certificate-authority={machine.data_dir}/pki/ca.crt",
    )
    whoami = ("kubectl", "--kubeconfig=/dev/null", *server, "--token=secret", "auth", "whoami")
    assert "alice" in machine.run(*whoami)
    host.wait_for_page(80)


def pretend_root_of_container(machine):
    """Give the host's copy of the spec the mount of a cluster that 0.6.0 has created."""
    machine.kill(run_dir.supervisor_pid(machine.data_dir / "run"))  # it would rewrite the copy
    file = machine.data_dir / data_dirs.MIRROR / "cluster.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"mounts": "/:/"}))


def check_restore(host):
    machine = host.machine
    archive = machine.directory / "backups/one.tar.gz"
    assert host.run("backup", archive).startswith(f"Saved {archive}\n")
    assert archive.stat().st_mode & 0o777 == 0o600
    machine.kubectl("delete", "ingress", "web")
    host.run("down")
    assert host.attempt("status").stdout == "The cluster is down.\n"
    assert "apiserver" in host.run("logs")
    assert "Docker responds" in host.run("doctor", "--name=default")
    assert IMAGE in host.run("images")
    assert machine.run("docker", "ps", "--quiet") == ""
    host.run("restore", archive)
    host.wait_for_page(80)


def check_deleted_directory(host):
    machine = host.machine
    directory = machine.data_dir / "clusters/wiped"
    running = ("docker", "ps", "--filter=name=pybernetes-wiped", "--format={{.Names}}")
    host.create("--name=wiped")
    name = machine.run(*running).strip()
    machine.run("rm", "-r", directory)
    until(lambda: machine.run(*running), "")

    host.create("--name=wiped")
    machine.kill(run_dir.supervisor_pid(directory / "run"))
    machine.run("rm", "-r", directory)
    assert f"docker volume rm {name}" in host.run("down", "--purge", "--name=wiped")
    assert machine.run(*running) == ""
    machine.run("docker", "rm", name)
    machine.run("docker", "volume", "rm", name)


def check_second_cluster(host):
    machine = host.machine
    (config := machine.directory / "simulated.yaml").write_text("unknown: 1\n")
    arguments = ("--name=two", f"--simulated-config={config}")
    failed = host.attempt("up", "--in-docker", "--base-image=base", *arguments)
    assert f"--simulated-config: {config}" in failed.stderr
    config.write_text("{}\n")
    host.create(*arguments, "--no-strict")
    assert (host.status()["strict"], host.status("--name=two")["strict"]) == (True, False)
    assert "running with --no-strict" in host.attempt("up", "--name=two", "--strict").stderr
    clusters = [
        (each["name"], each["state"], each["api"])
        for each in json.loads(host.run("list", "--json"))
    ]
    assert clusters == [("default", "up", "127.0.0.1:6443"), ("two", "up", "127.0.0.1:6444")]
    kubeconfig = machine.data_dir / "clusters/two/kubeconfig"
    machine.run("kubectl", f"--kubeconfig={kubeconfig}", "--context=pybernetes-two", "get", "nodes")
    refused = host.attempt("rotate", "finish", "--name=two")
    assert "`pybernetes rotate start --name two`" in refused.stderr
    elsewhere = {"PYBERNETES_DATA_DIR": str(kubeconfig.parents[1]), "KUBECONFIG": str(kubeconfig)}
    assert "Container:    pybernetes-two-" in host.run("status", **elsewhere)
    host.run("down", "--purge", "--name=two")
    host.wait_for_page(80)
