"""The action in kind-action/, run as a runner would: by a user who is not root."""

import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.machines.clusters import IMAGE, busybox_archive
from tests.support.machines.lab import Lab
from tests.support.paths import ROOT
from tests.support.waiting import until

from .action_runner import DEFAULTS, DIRECTORY, Runner

pytestmark = [pytest.mark.needs("setpriv", "node"), pytest.mark.timeout(300)]

PRIVATE_ETC = """
cp -a /etc /run/etc && mount --bind /run/etc /etc
sed -i '/^root:/s|:/root:|:/run/root:|' /etc/passwd
mkdir /run/root
echo "127.0.0.1 $HOSTNAME" >>/etc/hosts
"""
ALLOW_SUDO = "echo 'nobody ALL=(ALL) NOPASSWD:ALL' >>/etc/sudoers"
(SAVE_AS_ROOT,) = re.findall(r"```sh\n(sudo [^`]+)", (ROOT / "docs/ci.md").read_text())
DOWNLOADS = """#!/bin/bash
case ${!#} in
    https://dl.k8s.io/release/v1.35.0/*/kubectl) cat ~/kubectl ;;
    https://dl.k8s.io/release/v1.3[45].0/*/kubectl.sha256) sha256sum <~/kubectl | head -c64 ;;
    https://dl.k8s.io/release/v1.34.0/*/kubectl) echo damaged ;;
    http://127.0.0.1:5000/v2/) ;;
    *) exit 22 ;;
esac
"""
CONFIG = """
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{extraPortMappings: [{containerPort: 80, hostPort: 80, listenAddress: 0.0.0.0}]}]
"""


@pytest.fixture
def runner(lab: Lab) -> Iterator[Runner]:
    """A runner with stand-ins for curl and docker."""
    machine = lab.add("runner")
    machine.run("bash", "-ec", PRIVATE_ETC)
    programs = {
        "bin/curl": DOWNLOADS,
        "bin/docker": '#!/bin/sh\necho "$@" >>~/docker.log',
        "kubectl": f'#!/bin/sh\nexec {shutil.which("kubectl")} "$@"',
    }
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        home = Path(directory)
        (home / "bin").mkdir()
        for name, text in programs.items():
            (home / name).write_text(text)
            (home / name).chmod(0o755)
        machine.env = {
            "KUBECONFIG": "",
            "PATH": f"{home}/bin:{os.environ['PATH']}",
            "PYBERNETES_KIND_RUNTIME": "process",
        }
        yield Runner(machine, home)


@pytest.mark.quick
def test_the_scripts_read_every_input_and_repeat_its_default() -> None:
    scripts = "".join(
        (DIRECTORY / name).read_text() for name in ("main.sh", "post.sh", "runner.sh")
    )
    assert set(re.findall(r"\$\{?INPUT_(\w+)", scripts)) == {name.upper() for name in DEFAULTS}
    assert dict(re.findall(r"INPUT_(\w+):=([^}]+)", scripts)) == {
        name.upper(): value for name, value in DEFAULTS.items() if value not in ("", "false")
    }
    (refused,) = re.findall(r"refuse_with_from (.+)", scripts)
    assert dict(each.split("=") for each in refused.split()).items() <= DEFAULTS.items()


@pytest.mark.needs("sudo", "busybox", "curl")
def test_with_sudo_the_cluster_runs_as_root_and_the_files_are_the_users(runner: Runner) -> None:
    runner.machine.run("bash", "-ec", ALLOW_SUDO)
    (runner.home / "my $(config)").write_text(CONFIG)
    (runner.home / "image.tar").write_bytes(busybox_archive())
    result = runner.action("main", config="my $(config)", registry="true")
    assert result.returncode == 0, result.stdout + result.stderr
    assert runner.lines("OUTPUT") == ["LOCAL_REGISTRY=kind-registry:5000"]
    api_for_pods = runner.step("kubectl get endpointslice/kubernetes -ojsonpath={..addresses[0]}")
    published = re.findall(r"--publish=(\S+)", runner.lines("docker.log")[0])
    assert published == ["127.0.0.1:5000:5000", f"{api_for_pods}:5000:5000"]
    container = {
        "name": "web",
        "image": IMAGE,
        "command": ["busybox", "httpd", "-f"],
        "ports": [{"containerPort": 80, "hostPort": 80}],
        "securityContext": {"privileged": True},
    }
    spec = json.dumps({"spec": {"containers": [container], "terminationGracePeriodSeconds": 0}})
    runner.step(f"""
        kind load --name chart-testing image-archive <(cat image.tar)
        kubectl run web --image=none --overrides='{spec}'
        kubectl wait pod/web --for=condition=Ready --timeout=120s
        kubectl get -n kube-public configmap/local-registry-hosting
        kind export logs out/logs --name chart-testing
        kind --kubeconfig new/config create cluster --image kindest/node:v1.31.4""")
    until_routed = ("--retry", "60", "--retry-delay", "1", "--retry-all-errors")
    curl = (shutil.which("curl") or "", "-s", "--noproxy", "*", *until_routed)
    for host in ("kind-registry", runner.machine.address):
        assert "404 Not Found" in runner.machine.run(*curl, f"http://{host}/")
    # The pod's own hostPort stands in for the registry's port on the runner.
    from_pod = "kubectl exec web -- wget -qO- http://kind-registry/ 2>&1 || true"
    until(lambda: "404 Not Found" in runner.step(from_pod))
    version = "kubectl get nodes -ojsonpath={..kubeletVersion}"
    assert runner.step(f"{version}; {version} --kubeconfig new/config") == "v1.35.0v1.31.0"
    assert runner.step("find out new .kube ! -user nobody; command -v kubectl") == (
        f"{runner.home}/pybernetes/bin/kubectl\n"
    )
    runner.step(SAVE_AS_ROOT)
    assert runner.action("post").returncode == 0
    assert runner.lines("docker.log")[-1] == "rm --force -- kind-registry"
    runner.start_copy(registry="true")
    for host in ("kind-registry", runner.machine.address):
        assert "404 Not Found" in runner.machine.run(*curl, f"http://{host}/")
    until(lambda: "404 Not Found" in runner.step(from_pod))
    assert runner.step("find prepared.tar .kube ! -user nobody") == ""
    assert runner.action("post").returncode == 0
    assert runner.step("kind get clusters; kind delete cluster; kind get clusters") == "kind\n"


@pytest.mark.needs("sudo", "busybox")
def test_with_sudo_kind_loads_an_image_that_the_user_has_built(runner: Runner) -> None:
    runner.machine.run("bash", "-ec", ALLOW_SUDO)
    (runner.home / "bin/docker").write_text("#!/bin/sh\nexit 1")
    (runner.home / "Dockerfile").write_text("FROM scratch\nCOPY busybox /")
    shutil.copy(shutil.which("busybox") or "", runner.home)
    assert runner.action("main", install_only="true").returncode == 0
    output = runner.step("""
        trap 'kind delete cluster' EXIT
        pybernetes build --quiet -t shop:dev . >/dev/null
        kind create cluster
        kind load docker-image shop:dev
        kubectl run shop --image=shop:dev --restart=Never -- /busybox stat -c %u /busybox >&2
        kubectl wait pod/shop --for=jsonpath={.status.phase}=Succeeded --timeout=120s >&2
        kubectl logs shop""")
    assert output == "0\n"


def test_without_sudo_the_cluster_is_rootless_and_each_substitute_gets_a_warning(
    runner: Runner,
) -> None:
    result = runner.action(
        "main", version="v0.24.0", kubectl_version="v1.33.0", cluster_name="", strict="true"
    )
    assert result.returncode == 0, result.stdout + result.stderr
    for text in ("Without passwordless sudo", "Cannot download kubectl"):
        assert f"::warning::{text}" in result.stdout
    assert runner.step("kubectl get nodes -ojsonpath={..kubeletVersion}") == "v1.31.0"
    assert runner.step("kind version").startswith("kind v0.24.0 pybernetes-")
    assert runner.step("ls .pybernetes/clusters") == "kind-chart-testing\n"
    assert "::warning::Not strict: " in result.stdout
    assert "Strict:       yes" in runner.step("pybernetes status --name kind-chart-testing")
    runner.step("pybernetes save prepared.tar --name kind-chart-testing")
    assert runner.action("post").returncode == 0
    runner.start_copy(cluster_name="copy")
    assert runner.step("kubectl get nodes -ojsonpath={..kubeletVersion}") == "v1.31.0"
    assert runner.step("kind get clusters; kubectl config current-context") == "copy\nkind-copy\n"
    assert runner.action("post").returncode == 0
    assert runner.step("kind get clusters") == ""


def test_an_input_that_cannot_be_honoured_fails_the_job(runner: Runner) -> None:
    for inputs, message in (
        ({"install_only": "yes"}, "install_only must be true or false"),
        ({"strict": "yes"}, "strict must be true or false"),
        ({"version": "latest"}, "version must be a release of kind"),
        ({"kubectl_version": "v1.34.0"}, "has the wrong checksum"),
        ({"node_image": "kindest/node:v1.30.0"}, "kindest/node:v1.30.0: only Kubernetes"),
        ({"version": "v0.20.0"}, "kind v0.20.0: its default Kubernetes version cannot be"),
        ({"from": "missing.tar"}, "Cannot start a copy of missing.tar"),
        ({"from": "a.tar", "config": "kind.yaml"}, "config cannot be combined with from"),
        ({"from": "a.tar", "version": "v0.30.0"}, "version cannot be combined with from"),
    ):
        result = runner.action("main", **inputs)
        assert (result.returncode, message in result.stdout.partition("::error::")[2]) == (1, True)
    assert runner.step("kind get clusters") == ""
