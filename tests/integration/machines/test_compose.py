"""deploy/Dockerfile and deploy/compose.yaml, on a lab machine with its own Docker Engine."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml

from pybernetes.cli.main import build_parser
from tests.support import base_image
from tests.support.machines.clusters import IMAGE, READY_TIMEOUT, busybox_archive
from tests.support.machines.lab import Lab
from tests.support.machines.systemd_machine import SystemdMachine
from tests.support.paths import ROOT
from tests.support.waiting import until

SERVERS = ("server-1", "server-2", "server-3")
USER_ID = 1234
BUILD_TIMEOUT_S = 900
WEB = f"""
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: web}}
spec:
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      containers:
      - name: web
        image: {IMAGE}
        command: [sh, -c, "hostname >/tmp/index.html; exec httpd -f -h /tmp"]
        resources: {{limits: {{memory: 64Mi}}}}
        securityContext: {{seccompProfile: {{type: RuntimeDefault}}}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 80}}]}}
"""


@pytest.mark.quick
def test_compose_file_has_valid_commands_and_a_complete_build_context() -> None:
    services = yaml.safe_load((ROOT / "deploy/compose.yaml").read_text())["services"]
    first, *others = (build_parser().parse_args(each["command"]) for each in services.values())
    address = services["server-1"]["networks"]["default"]["ipv4_address"]
    token = Path(services["server-1"]["environment"]["TOKEN_OUTPUT"])
    assert first.multi_machine
    assert [(item.server[0], item.token_file, item.control_plane) for item in others] == [
        (address, token, True)
    ] * 2
    assert all(
        port.startswith("127.0.0.1:") for item in services.values() for port in item["ports"]
    )
    lines = (ROOT / ".dockerignore").read_text().splitlines()
    assert [item for item in lines if item.startswith("!") and not (ROOT / item[1:]).exists()] == []
    subprocess.run(["sh", "-n", ROOT / "deploy/entrypoint.sh"], check=True)


class Host:
    """A user's machine with Docker and a checkout."""

    def __init__(self, machine: SystemdMachine) -> None:
        self.machine = machine
        self.deploy = machine.directory / "checkout/deploy"
        ignored = shutil.ignore_patterns(".venv", ".git", ".clients", ".pybernetes", ".*_cache")
        shutil.copytree(ROOT, self.deploy.parent, symlinks=True, ignore=ignored)
        os.chown(self.deploy, USER_ID, USER_ID)
        machine.kubeconfig = self.deploy / "kubeconfig"
        machine.env["BASE"] = base_image.NAME
        base_image.start_docker(machine)

    def compose(self, *arguments: str, stdin: str = "") -> str:
        file = self.deploy / "compose.yaml"
        command = ("docker-compose", f"--file={file}", *arguments)
        return self.machine.run(*command, stdin=stdin, timeout_s=BUILD_TIMEOUT_S)

    def inspect(self, server: str, template: str) -> str:
        return self.machine.run("docker", "inspect", "-f", template, container(server)).strip()

    def check_pods(self) -> None:
        """Check that a pod on one server reaches those of all servers, and their Service."""
        kubectl = self.machine.kubectl

        def count_reachable() -> int:
            pods = json.loads(kubectl("get", "pods", "-o=json"))["items"]
            hosts = [each["status"].get("podIP", "none") for each in pods]
            script = "; ".join(f"timeout 2 wget -qO- {host}" for host in (*hosts, "web"))
            result = self.machine.attempt(
                "kubectl", "exec", "daemonset/web", "--", "sh", "-ec", script
            )
            return len(set(result.stdout.split())) if result.returncode == 0 else 0

        until(count_reachable, len(SERVERS))


def container(server: str) -> str:
    return f"pybernetes-{server}-1"


@pytest.mark.invariant
@pytest.mark.timeout(1800)
@pytest.mark.needs("dockerd", "docker-compose", "iptables", "systemd")
def test_compose_up_starts_three_servers_that_run_pods_and_keep_their_data(lab: Lab) -> None:
    host = Host(machine := lab.add_with_systemd("host"))
    try:
        host.compose("up", "--wait")
        check_cluster(host)
        check_restarts(host)
    finally:
        print(host.compose("logs"))
    host.compose("down", "--volumes")
    assert machine.run("docker", "volume", "ls", "--quiet") == ""


def check_cluster(host: Host) -> None:
    machine = host.machine
    stat = machine.kubeconfig.stat()
    assert (stat.st_uid, stat.st_mode & 0o777) == (USER_ID, 0o600)
    nodes = [f"node/{each}" for each in SERVERS]
    machine.kubectl("wait", *nodes, "--for=condition=Ready", READY_TIMEOUT)
    host.compose("exec", "server-2", "pybernetes", "status")
    assert [host.inspect(each, "{{.RestartCount}}") for each in SERVERS] == ["0"] * 3
    token = host.compose("exec", "server-1", "cat", "/join/token").strip()
    logs = host.compose("logs")
    assert token.split(".")[1] not in logs
    assert "PRIVATE KEY" not in logs

    (archive := machine.directory / "busybox.tar").write_bytes(busybox_archive())
    for server in SERVERS:
        machine.run("docker", "cp", archive, f"{container(server)}:/tmp")
        host.compose("exec", server, "pybernetes", "load", "/tmp/busybox.tar")
    machine.kubectl("apply", "-f", "-", stdin=WEB)
    host.check_pods()
    limits = "cat /sys/fs/cgroup/memory.max || cat /sys/fs/cgroup/memory/memory.limit_in_bytes"
    assert int(machine.kubectl("exec", "daemonset/web", "--", "sh", "-c", limits)) == 64 << 20


def check_restarts(host: Host) -> None:
    machine = host.machine
    status = json.loads(host.compose("exec", "server-2", "pybernetes", "status", "--json"))
    host.compose("exec", "server-2", "sh", "-c", f"kill -9 {status['supervisor']['pid']}")
    until(
        lambda: host.inspect("server-2", "{{.RestartCount}} {{.State.Health.Status}}"), "1 healthy"
    )
    host.check_pods()

    host.compose("stop", "server-1")
    assert host.inspect("server-1", "{{.State.ExitCode}}") == "0"
    machine.kubectl("--server=https://127.0.0.1:7443", "create", "configmap", "kept")

    for stop_command in ("down", "kill"):
        host.compose(stop_command)
        host.compose("up", "--wait")
        machine.kubectl("get", "configmap", "kept")
        host.check_pods()
    assert "Z" not in machine.run("ps", "-e", "-o", "state=").split()
