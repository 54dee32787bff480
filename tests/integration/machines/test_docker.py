"""A cluster of two machines that each have a Docker Engine, with a router between them."""

import json
import sys

import pytest

from tests.support.machines.clusters import IMAGE, READY_TIMEOUT, load_busybox
from tests.support.machines.docker import start_docker
from tests.support.machines.lab import Lab, Machine
from tests.support.waiting import until

pytestmark = [
    pytest.mark.timeout(600),
    pytest.mark.needs("dockerd", "iptables", "systemd"),
]

FILE_BYTES = 2_000_000
POD = """
apiVersion: v1
kind: Pod
metadata: {{name: {node}, labels: {{node: {node}}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - name: web
    image: {image}
    command: [sh, -c, "head -c {size} /dev/zero >/tmp/file; echo started; exec httpd -f -h /tmp"]
    readinessProbe: {{tcpSocket: {{port: 80}}, periodSeconds: 1}}
---
apiVersion: v1
kind: Service
metadata: {{name: {node}}}
spec: {{selector: {{node: {node}}}, ports: [{{port: 80}}]}}
"""
AS_USER = """
import os, sys
from pybernetes.cli.main import main
os.setuid(65534)
sys.exit(main(sys.argv[1:]))
"""
"""The script imports its modules first, because the user may be unable to read the checkout."""


def runtimes(control_plane: Machine) -> list[str]:
    nodes = control_plane.kubectl_json("get", "nodes")["items"]
    return [
        node["status"]["nodeInfo"]["containerRuntimeVersion"].partition(":")[0] for node in nodes
    ]


def agent_pid(machine: Machine) -> int:
    processes = json.loads(machine.pybernetes("status", "--json"))["processes"]
    return next(each["pid"] for each in processes if each["name"] == "node-1")


def check_traffic(one: Machine, client: str, server: str) -> None:
    """Download by Service name, which needs DNS, and by pod IP; send a fragmented ping."""

    def download(host: str) -> str:
        script = f"timeout 10 wget -qO- {host}/file | wc -c"
        return one.attempt("kubectl", "exec", client, "--", "sh", "-c", script).stdout.strip()

    until(lambda: download(server), str(FILE_BYTES))
    ip = one.kubectl_json("get", "pod", server)["status"]["podIP"]
    assert download(ip) == str(FILE_BYTES)
    one.kubectl("exec", client, "--", "ping", "-c1", "-s5000", ip)
    # The agent may be starting, or the API server may still have a connection from before a reboot.
    until(lambda: one.attempt("kubectl", "logs", server).stdout, "started\n")


def test_pods_run_on_docker_across_a_router_and_leave_removes_them(lab: Lab) -> None:
    one = lab.add_with_systemd("one")
    two = lab.add_with_systemd("two", subnet=1)
    start_docker(one)
    start_docker(two)
    links = two.run("ls", "/sys/class/net")
    one.pybernetes("up", "--multi-machine")
    two.pybernetes("join", one.address, "--token", one.pybernetes("token", "create").strip())
    assert runtimes(one) == ["docker", "docker"]
    load_busybox(one, two)
    for node in ("one", "two"):
        one.kubectl("create", "-f-", stdin=POD.format(node=node, image=IMAGE, size=FILE_BYTES))
    one.kubectl("wait", "pods", "--all", "--for=condition=Ready", READY_TIMEOUT)
    check_traffic(one, "one", "two")
    check_traffic(one, "two", "one")

    # An agent that restarts while Docker does not respond must not switch to the process runtime.
    containers = two.run("docker", "ps", "--quiet")
    two.systemctl("kill", "--kill-who=main", "--signal=STOP", "docker")
    two.kill(agent_pid(two))
    log = two.data_dir / "logs/node-1.log"
    until(lambda: log.read_text().count("runtime chosen") > 1)
    assert "runtime=process" not in log.read_text()
    two.systemctl("kill", "--kill-who=main", "--signal=CONT", "docker")
    check_traffic(one, "one", "two")
    assert two.run("docker", "ps", "--quiet") == containers

    two.power_off()
    two.boot()
    start_docker(two)
    two.pybernetes("up")
    check_traffic(one, "one", "two")

    for command in ("leave", "down"):  # without sudo
        user_env = {"PYBERNETES_DATA_DIR": "/run/user-data"}
        result = two.attempt(sys.executable, "-c", AS_USER, command, env=user_env)
        assert f"Another user's cluster runs in {two.data_dir}." in result.stdout + result.stderr

    two.pybernetes("leave")
    assert runtimes(one) == ["docker"]
    assert two.run("docker", "ps", "--all", "--quiet") == ""
    assert two.run("ls", "/sys/class/net") == links
    assert "pyb" not in two.run("nft", "list", "ruleset")
