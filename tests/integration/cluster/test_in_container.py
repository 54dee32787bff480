"""Pybernetes inside a container: a real one with Docker's defaults, and imitated others."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from pybernetes.machinery.host_restrictions import (
    CGROUPS_READ_ONLY,
    UNPRIVILEGED_CONTAINER,
    WITHOUT_PRIVILEGES,
    format_waiting,
)
from pybernetes.testing.ports import free_port
from tests.support.image_layers import Entry, image, layer
from tests.support.local_cluster import PYBERNETES, attempt, run
from tests.support.unprivileged import IMITATED, in_docker, inner_pytest

from ..node.test_image_load import docker_archive

pytestmark = [pytest.mark.needs("root"), pytest.mark.timeout(300)]

WAIT_S = 120
PRIVILEGED = """
set -e; ip link set lo up
for each in /etc/hosts /etc/hostname /etc/resolv.conf; do mount --bind $each $each; done
mount -t tmpfs none "$0"; cd "$0"; mkdir lower upper work root
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none root
PYBERNETES_IMAGE_STORE="$0/root/store" exec "$1" -c "$2" "$0/root"
"""
SCENARIO = """
import asyncio, pathlib, sys
from tests.support.image_layers import Entry, busybox, folder, image, layer
from tests.support.image_registry import ImageRegistry
from tests.support.runtime_bench import running

BASE = layer(*(Entry(f"{directory}/{name}") for directory in "abc" for name in ("gone", "kept")))
OVER = layer(
    *(Entry("a/.wh.gone"), Entry("b/.wh.gone"), Entry("b/.wh..wh..opq"), Entry("b/new")),
    *(Entry(".wh.c"), folder("c"), Entry("c/new")),
)

async def main(registry):
    async with running("process", pathlib.Path(sys.argv[1]), images="auto") as bench:
        await bench.sandbox(hosts="10.0.0.1 web", resolv_conf="nameserver 10.0.0.2")
        print(*await bench.run("cat /etc/hostname /etc/hosts; echo; cat /etc/resolv.conf"))
        made = image(busybox(), BASE, OVER, Cmd=["/bin/sh", "-c", "echo /[abc]/*"])
        print(*await bench.run("", image=registry.add("app:1", made), command=[]))

with ImageRegistry() as registry:
    asyncio.run(main(registry))
"""


def pod(name, container=None, **spec):
    main = {"name": "main", "image": "absent", "command": ["sleep", "900"], **(container or {})}
    spec = {"terminationGracePeriodSeconds": 0, "containers": [main], **spec}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}


def status(found):
    return (found["status"].get("containerStatuses") or [{"state": {}}])[0]


@pytest.mark.needs("docker", "kubectl", "postgres", "curl")
@pytest.mark.timeout(630)
@pytest.mark.parametrize(
    ("options", "selection", "count"),
    [
        ((), "not postgresql", 3),
        (("--user=65534:65534", "--sysctl=net.ipv4.ip_unprivileged_port_start=1024"), "", 4),
    ],
    ids=["root", "user without privileged ports"],
)
def test_the_quick_start_and_workloads_run_in_a_default_docker_container(options, selection, count):
    command = (*inner_pytest(Path(__file__).with_name("inside_unprivileged.py")), "-k", selection)
    output = in_docker(*command, options=options, timeout_s=600)
    assert output.splitlines()[-1].startswith(f"{count} passed")


@pytest.mark.needs("libseccomp")
def test_doctor_prints_no_traceback_if_ptrace_cannot_read_registers(tmp_path):
    env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
    result = attempt(*IMITATED, "--no-registers", PYBERNETES, "doctor", env=env)
    assert WITHOUT_PRIVILEGES in result.stdout
    assert result.stderr == ""


@pytest.mark.needs("libseccomp")
def test_without_namespaces_and_ptrace_pods_run_or_report_the_fix(pyb_factory, tmp_path):
    def pybernetes(*arguments):
        data_dir_flag = f"--data-dir={tmp_path / 'data'}"
        return run(*IMITATED, "--no-ptrace", PYBERNETES, *arguments, data_dir_flag)

    app_image = image(layer(Entry("etc/motd", owner=7), Entry("var/.wh..wh..opq")), Cmd=["run"])
    other_user = {
        "securityContext": {"runAsUser": 1000, "runAsGroup": 7},
        "resources": {"limits": {"memory": "1Gi", "cpu": "1"}},
    }
    mounts = {"volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    on_host = ("--runtime=process", "--images=auto", "--rootless-network=host")
    output = pybernetes("up", *on_host, f"--api-port={free_port()}", f"--owner={os.getpid()}")
    try:
        assert f"{UNPRIVILEGED_CONTAINER}\n{WITHOUT_PRIVILEGES}" in output
        assert "app:1" in pybernetes("load", docker_archive(tmp_path / "app", app_image, "app:1"))
        with pyb_factory.existing(tmp_path / "data/kubeconfig") as cluster:
            pyb = cluster.namespace()
            pyb.apply(
                pod("user", other_user),
                pod("root", {"securityContext": {"capabilities": {"drop": ["ALL"]}}}),
                pod("images", {"image": "app:1"}),
                pod("volumes", mounts, volumes=[{"name": "data", "emptyDir": {}}]),
            )
            for name in ("images", "volumes"):
                waiting = {"reason": "CreateContainerError"}
                waiting["message"] = format_waiting(name, UNPRIVILEGED_CONTAINER)
                state = {"waiting": waiting}
                pyb.wait(
                    "pod",
                    name,
                    lambda current, state=state: status(current)["state"] == state,
                    timeout_s=WAIT_S,
                )
            for name in ("user", "root"):
                pyb.wait("pod", name, "Ready", timeout_s=WAIT_S)
            assert pyb.exec("user", "sh", "-c", "id -u; id -g >/dev/stdout") == "1000\n7\n"
            assert pyb.exec("root", "grep", "CapEff", "/proc/self/status").split()[1] == "0" * 16
            for name in ("images", "volumes"):  # these pods never settle
                pyb.delete("pod", name)
            pyb.settle()
            messages = {each["message"] for each in pyb.list("events")}
            assert f"cpu limits are not enforced: {CGROUPS_READ_ONLY}" in messages
            for name in ("user", "root"):  # with --full, these would not settle either
                pyb.delete("pod", name)
        assert "a pod can reach a Service" in pybernetes("doctor")
        pybernetes("down")
        assert "Warning: No pod can start" in pybernetes("up", "--full", f"--owner={os.getpid()}")
        with pyb_factory.existing(tmp_path / "data/kubeconfig") as cluster:
            pyb = cluster.namespace()
            pyb.apply(pod("a", {"image": "app:1"}))
            pyb.wait("pod", "a", lambda x: "namespaces" in str(status(x)), timeout_s=WAIT_S)
            pyb.delete("pod", "a")
            pyb.settle()
            (shared,) = (x for x in pyb.list("events") if x["reason"] == "SharedHostNetwork")
            assert shared["message"].endswith(f"Cause: {UNPRIVILEGED_CONTAINER}")
    finally:
        pybernetes("down", "--purge")


@pytest.mark.needs("ip", "busybox")
def test_a_privileged_container_runs_host_and_overlayfs_image_pods(tmp_path):
    if tuple(map(int, os.uname().release.split(".")[:2])) < (6, 8):
        pytest.skip("this kernel cannot store whiteouts in overlayfs")
    command = ["unshare", "-mn", "sh", "-c", PRIVILEGED, tmp_path, sys.executable, SCENARIO]
    assert subprocess.check_output(command, text=True, timeout=WAIT_S).splitlines() == [
        "web 10.0.0.1 web nameserver 10.0.0.2",
        "/a/kept /b/new /c/new",
    ]
