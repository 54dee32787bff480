"""A cluster starts, runs pods and is purged on a host with the oddities of `odd_host.py`."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.support import odd_host
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, attempt, run
from tests.support.paths import ROOT
from tests.support.rootless_user import FIRST_ID, NOBODY, rootless_user
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "kubectl", "ip"), pytest.mark.timeout(300)]

Prefix = tuple[str, ...]
UP = ("up", "--runtime=process", "--images=never", f"--owner={os.getpid()}")
PROGRAM = r"""#!/bin/sh
printf 'a) Z 1 \n\377\r(' >/proc/self/comm
echo "PID $$"
grep -ao -e odd.example -e '127.0.0.1.localhost' /etc/resolv.conf /etc/hosts
sleep 900
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: shop}
spec:
  hostNetwork: true
  dnsPolicy: Default
  terminationGracePeriodSeconds: 0
  containers:
    - name: main
      image: unused
      command: [shop]
      securityContext: {readOnlyRootFilesystem: true}  # so that even a rootless pod has namespaces
"""


@contextmanager
def entered_odd_host(directory: Path, proc_options: str) -> Iterator[Prefix]:
    """Yield what precedes a command on that host."""
    directory.mkdir()
    program = (sys.executable, "-m", odd_host.__name__, directory, proc_options)
    command = ("unshare", "--mount", "--net", *program)
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, cwd=ROOT) as holder:
        assert holder.stdout.readline() == b"ready\n"
        yield ("nsenter", f"--target={holder.pid}", "--mount", "--net")


def install_like_nix(home: Path) -> Path:
    """Put the program `shop` behind a chain of symlinks; return its directory for the PATH."""
    program = home / "store/profile/bin/shop"
    program.parent.mkdir(parents=True)
    program.write_text(PROGRAM)
    program.chmod(0o755)
    profiles = home / ".local/state/nix/profiles"
    profiles.mkdir(parents=True)
    (profiles / "profile-1-link").symlink_to("../../../../store/profile")
    (profiles / "profile").symlink_to("profile-1-link")
    (home / ".nix-profile").symlink_to(profiles / "profile")
    return home / ".nix-profile/bin"


def check_life_of_a_cluster(prefix: Prefix, home: Path) -> None:
    data_dir = home / "data"
    variables = (
        f"HOME={home}",
        f"PATH={install_like_nix(home)}:{os.environ['PATH']}",
        f"KUBECONFIG={data_dir}/kubeconfig",
        f"PYBERNETES_DATA_DIR={data_dir}",
        "PYBERNETES_PROXY_RESOLV_CONF=/etc/resolv.conf",  # it names no address to ask
    )
    prefix = (*prefix, "env", "--chdir=/", *variables)

    def kubectl(*arguments: str) -> str:
        return run(*prefix, "kubectl", *arguments)

    try:
        run(PYBERNETES, *UP, prefix=prefix)
        kubectl("wait", "--for=create", "serviceaccount/default")
        run(*prefix, "kubectl", "create", "--filename=-", stdin=POD)
        get_state = ("get", "pod/shop", "-o=jsonpath={..state}{..lastState}")
        until(lambda: re.search("running|message|terminated", kubectl(*get_state)))
        assert "running" in kubectl(*get_state)
        expected = ["PID 1", "/etc/resolv.conf:odd.example", "/etc/hosts:127.0.0.1 localhost"]
        until(lambda: "localhost" in kubectl("logs", "shop"))
        assert kubectl("logs", "shop").splitlines() == expected
        assert kubectl("exec", "shop", "--", "echo", "inside") == "inside\n"
        summary = json.loads(kubectl("get", "--raw=/api/v1/nodes/node-1/proxy/stats/summary"))
        assert [pod["podRef"]["name"] for pod in summary["pods"]] == ["shop"]
        assert kubectl("get", "node/node-1", "-o=jsonpath={..osImage}") == "Odd Linux"
        logs = {file.stem: file.read_text() for file in (data_dir / "logs").glob("*.log")}
        assert [name for name, text in logs.items() if "Traceback" in text] == []
    finally:
        run(PYBERNETES, "down", "--purge", prefix=prefix)
    assert not data_dir.exists()


def test_a_cluster_of_root_runs_a_pod(tmp_path):
    with entered_odd_host(tmp_path / "host", "relatime") as on_host:
        check_life_of_a_cluster(on_host, tmp_path)


@pytest.mark.parametrize("proc_options", ["noatime,hidepid=1", "strictatime,nodiratime,hidepid=2"])
def test_a_rootless_cluster_isolates_its_pod(tmp_path, proc_options):
    with rootless_user() as user, entered_odd_host(tmp_path / "host", proc_options) as on_host:
        check_life_of_a_cluster((*on_host, *user.prefix), user.home)


@pytest.mark.needs("busybox")
def test_a_default_rootless_cluster_runs_an_image(tmp_path):
    with rootless_user() as user, entered_odd_host(tmp_path / "host", "noatime,hidepid=2") as host:
        prefix = (*host, *user.prefix, f"KUBECONFIG={user.home}/data/kubeconfig")
        kubectl = (*prefix, "kubectl")
        try:
            run(PYBERNETES, "up", f"--owner={os.getpid()}", prefix=prefix)
            user.load(archive("app:1", busybox(), Env=["PATH=/bin"]))
            run(*kubectl, "wait", "--for=create", "serviceaccount/default")
            run(*kubectl, "run", "app", "--image=app:1", "--", "sleep", "900")
            run(*kubectl, "wait", "--for=condition=Ready", "--timeout=60s", "pod/app")
            assert run(*kubectl, "exec", "app", "--", "cat", "/proc/1/comm") == "sleep\n"
        finally:
            run(PYBERNETES, "down", "--purge", prefix=prefix)


def test_doctor_names_a_line_of_subuid_that_newuidmap_ignores():
    with rootless_user() as user:
        (user.home / "ranges").write_bytes(b"# caf\xe9\n%d:%d:65536\r\n" % (NOBODY, FIRST_ID))
        said = " ".join(attempt(PYBERNETES, "doctor", prefix=user.prefix).stdout.split())
    assert rf"line 2 of /etc/subuid is not valid ('{NOBODY}:{FIRST_ID}:65536\r')" in said
