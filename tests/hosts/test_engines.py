"""Docker, Podman and containerd as Debian installs them: with systemd's cgroup driver."""

import json
import re

import pytest

from .scripts import UP

RUNTIME = "kubectl get node node-1 -o jsonpath={.status.nodeInfo.containerRuntimeVersion}"
DEPLOY = """
kubectl create deployment web --image=busybox:latest --dry-run=client -o yaml -- \
    sh -c 'head -c 30000000 /dev/zero >/dev/shm/held; trap exit TERM; sleep 9999 & wait' |
    kubectl patch --local -f- -o yaml \
        -p '{"spec":{"template":{"spec":{"nodeName":"node-1",
            "containers":[{"name":"busybox","imagePullPolicy":"Never"}]}}}}' |
    kubectl create -f-
"""
SHM_BYTES = 30_000_000
WAIT_FOR_ALLOCATION = (
    f"eventually kubectl exec deploy/web -- sh -c 'test $(wc -c </dev/shm/held) = {SHM_BYTES}'"
)
CONTAINERD = """
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/pybernetes/pause:2"
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = {SystemdCgroup = true}
END
rm /etc/cni/net.d/*podman*  # or its plugins would connect the pods
systemctl restart containerd
docker save pybernetes/pause:2 | ctr -n k8s.io images import -
"""


@pytest.fixture(autouse=True)
def purged(vm):
    yield
    vm.root("pybernetes down --purge")


def test_a_cluster_keeps_its_runtime_and_images_when_docker_is_enabled(vm):
    vm.root(f"{UP}; pybernetes load /opt/images/busybox.tar; {DEPLOY}")
    vm.root("systemctl enable docker")
    vm.reboot()
    vm.root(f"docker version; {UP}; {WAIT_FOR_ALLOCATION}")
    assert vm.root(RUNTIME).startswith("process://")


def test_a_docker_group_member_gets_the_process_runtime_and_docker_images(vm):
    vm.root("systemctl start docker; usermod -aG docker dev")
    vm.user(f"docker load -i /opt/images/busybox.tar; {UP}")
    assert vm.user(RUNTIME).startswith("process://")
    vm.user(f"pybernetes load busybox:latest; {DEPLOY} {WAIT_FOR_ALLOCATION}; pybernetes down")
    output = vm.user(f"! {UP} --runtime docker")
    assert "--runtime docker without root" in output
    assert "--in-docker" in output
    vm.user("pybernetes down --purge")


def test_the_podman_socket_is_not_mistaken_for_docker(vm):
    podman = "export DOCKER_HOST=unix:///run/podman/podman.sock"
    vm.root(f"systemctl start podman.socket; {podman}; {UP}")
    assert vm.root(RUNTIME).startswith("process://")
    assert "is Podman, not Docker" in vm.root("grep chosen ~/.pybernetes/logs/node-1.log")


def test_pod_memory_totals_are_reported_on_docker(vm):
    assert vm.root("systemctl start docker; docker info -f '{{.CgroupDriver}}'") == "systemd"
    vm.root(f"{UP} --nodes 2")
    assert vm.root(RUNTIME).startswith("docker://")
    check_totals(vm)
    assert vm.root("docker images --quiet --filter dangling=true") == ""


def test_pod_memory_totals_are_reported_on_containerd(vm):
    vm.root(f"{CONTAINERD} {UP} --runtime cri")
    check_totals(vm)


def check_totals(vm):
    assert "busybox:latest" in vm.root("pybernetes load /opt/images/busybox.tar")
    vm.root(DEPLOY + WAIT_FOR_ALLOCATION)
    get = "kubectl get --raw /api/v1/nodes/node-1/proxy"
    summary = json.loads(vm.root(f"{get}/stats/summary"))
    totals = [
        each["memory"]["workingSetBytes"]
        for each in (summary["pods"][0], summary["node"]["systemContainers"][0])
    ]
    for path, series in (
        ("resource", "^pod_memory_working_set_bytes"),
        ("cadvisor", '^container_memory_working_set_bytes.container="".*pod="web'),
    ):
        totals.append(float(vm.root(f"{get}/metrics/{path} | grep '{series}'").split()[1]))
    top = vm.root("eventually kubectl top pod --no-headers")
    totals.append((int(re.search(r"(\d+)Mi", top)[1]) + 1) << 20)
    assert all(SHM_BYTES <= each < 2 * SHM_BYTES for each in totals), totals
