"""`pybernetes kind`, through a link named kind, as a script written for kind uses it."""

import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml

from pybernetes.api.core_v1 import Service
from pybernetes.client.connect import connect
from pybernetes.cluster.spec import load
from pybernetes.operations import activity
from pybernetes.primitives.dataclass import dataclass
from pybernetes.testing.ports import free_port
from tests.support.local_cluster import PYBERNETES, Lines, LocalCluster, run
from tests.support.machines.clusters import IMAGE, busybox_archive
from tests.support.requirements import require
from tests.support.waiting import until_logged

pytestmark = [pytest.mark.timeout(300), pytest.mark.needs("kubectl")]

EXISTING_KUBECONFIG = {
    "apiVersion": "v1",
    "kind": "Config",
    "clusters": [{"name": "other", "cluster": {"server": "https://127.0.0.1:9"}}],
    "users": [{"name": "other", "user": {"token": "1e3"}}],
    "contexts": [{"name": "other", "context": {"cluster": "other", "user": "other"}}],
}
CONFIG = """
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
name: v1.x
networking: {serviceSubnet: "10.120.0.0/16,fd00:10:96::/112"}
nodes:
- role: control-plane
  extraMounts: [{hostPath: tokens.csv, containerPath: /etc/kubernetes/auth/tokens.csv}]
  kubeadmConfigPatches:
  - |
    kind: ClusterConfiguration
    apiServer:
      extraArgs: {token-auth-file: /auth/tokens.csv, service-account-issuer: "https://issuer.test"}
      extraVolumes: [{name: auth, hostPath: /etc/kubernetes/auth, mountPath: /auth}]
    controllerManager: {extraArgs: {node-monitor-grace-period: 1m}}
  - "{kind: KubeletConfiguration, maxPods: 50}"
- role: worker
  labels: {tier: web}
  kubeadmConfigPatches:
  - "{kind: JoinConfiguration, nodeRegistration: {kubeletExtraArgs: {max-pods: '60'}}}"
  extraPortMappings: [{containerPort: 8080, hostPort: %d}]
  extraMounts: [{hostPath: ./project, containerPath: /only-on-the-node/src, readOnly: true}]
"""
NODE = "v1.x-control-plane"


@dataclass(frozen=True)
class User:
    home: Path
    port: int

    @property
    def env(self) -> dict[str, str]:
        unset = ("KUBECONFIG", "PYBERNETES_DATA_DIR", "KIND_CLUSTER_NAME")
        inherited = {key: value for key, value in os.environ.items() if key not in unset}
        return {**inherited, "HOME": str(self.home), "PYBERNETES_KIND_RUNTIME": "process"}

    def kind(self, arguments: str, stdin: str = "") -> tuple[int, str, str]:
        command = [self.home / "kind", *arguments.split()]
        result = subprocess.run(
            command, input=stdin, cwd=self.home, env=self.env, capture_output=True, text=True
        )
        return result.returncode, result.stdout, activity.REPORT.sub("", result.stderr)

    def kubectl(self, arguments: str, *more: str) -> str:
        return run("kubectl", *arguments.split(), *more, env=self.env)

    @property
    def cluster(self) -> LocalCluster:
        return LocalCluster.of(load(self.home / ".pybernetes/clusters/kind-v1.x"))


@pytest.fixture(scope="module")
def user(tmp_path_factory: pytest.TempPathFactory) -> Iterator[User]:
    user = User(tmp_path_factory.mktemp("home"), free_port())
    (user.home / "kind").symlink_to(PYBERNETES)
    (user.home / "tokens.csv").write_text("secret,ann,1\n")
    kubeconfig = user.home / ".kube/config"
    kubeconfig.parent.mkdir()
    kubeconfig.write_text(json.dumps(EXISTING_KUBECONFIG))
    try:
        create = "create cluster --config - --wait 1m --image kindest/node:v1.31.2"
        code, out, err = user.kind(create, CONFIG % user.port)
        assert (code, out) == (0, ""), err
        yield user
    finally:
        assert user.kind("delete cluster -n v1.x") == (0, "", 'Deleting cluster "v1.x" ...\n')
    assert yaml.safe_load(kubeconfig.read_text()) == EXISTING_KUBECONFIG
    assert not (user.home / ".pybernetes").exists()


@pytest.mark.quick
def test_clusters_nodes_and_contexts_are_named_as_in_kind(user: User) -> None:
    assert user.kind("get clusters") == (0, "v1.x\n", "")
    assert user.kind("get nodes --name=v1.x") == (0, f"{NODE}\nv1.x-worker\n", "")
    assert user.kubectl("config current-context") == "kind-v1.x\n"
    control_plane, worker = json.loads(user.kubectl("get nodes -o json"))["items"]
    role = "node-role.kubernetes.io/control-plane"
    assert control_plane["metadata"]["labels"][role] == ""
    assert {"key": role, "effect": "NoSchedule"} in control_plane["spec"]["taints"]
    assert worker["metadata"]["labels"]["tier"] == "web"
    assert "metrics.k8s.io" not in user.kubectl("api-versions")


@pytest.mark.core
def test_kube_system_has_what_test_frameworks_and_scripts_look_for(user: User) -> None:
    for selector, count in (
        ("component in (etcd,kube-apiserver,kube-controller-manager,kube-scheduler)", 4),
        ("k8s-app in (kindnet,kube-dns,kube-proxy)", 3),
    ):
        assert len(user.kubectl("get pods -A -o name -l", selector).split()) == count
    corefile = user.kubectl("-n kube-system get configmap/coredns -ojsonpath={.data.Corefile}")
    assert "kubernetes cluster.local in-addr.arpa" in corefile


@pytest.fixture(scope="module")
def image(user: User) -> str:
    require("root", "busybox")
    (user.home / "image.tar").write_bytes(busybox_archive())
    code, _, err = user.kind("load image-archive image.tar --name v1.x")
    assert code == 0, err
    return IMAGE


def test_the_api_server_gets_the_arguments_of_a_kubeadm_patch(user: User) -> None:
    discovery = json.loads(user.kubectl("get --raw /.well-known/openid-configuration"))
    assert discovery["issuer"] == "https://issuer.test"
    review = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview"}
    (file := user.home / "review.json").write_text(
        json.dumps(review | {"spec": {"token": "secret"}})
    )
    assert user.kubectl(f"create -f {file} -ojsonpath={{.status.user.username}}") == "ann"


def test_the_kubelets_and_controllers_get_their_patches(user: User) -> None:
    assert user.kubectl("get nodes -o jsonpath={.items[*].status.capacity.pods}") == "50 60"
    (log,) = user.home.rglob("logs/controller.log")
    until_logged(log.read_text, "node_monitor_grace_s=60.0")


async def test_a_dual_stack_service_gets_both_addresses_over_grpc(user: User) -> None:
    spec = {"ipFamilyPolicy": "RequireDualStack", "ports": [{"port": 80}]}
    async with connect(user.home / ".kube/config") as client:
        tree = {"metadata": {"name": "both"}, "spec": spec}
        first, second = (await client.create(Service, tree, "default")).spec.cluster_ips
    assert (first.count("."), second[:12]) == (3, "fd00:10:96::")


def test_a_host_path_has_the_extra_mounts_and_is_not_created_on_the_host(
    user: User, image: str
) -> None:
    (user.home / "project/note").write_text("my sources\n")
    script = "cat /node/src/note; echo >/node/own && echo written; echo >/node/src/new || echo no"
    container = {
        "name": "reader",
        "image": image,
        "command": ["sh", "-c", f"exec 2>/dev/null; {script}"],
        "volumeMounts": [{"name": "node", "mountPath": "/node"}],
    }
    host_path = {"path": "/only-on-the-node", "type": "DirectoryOrCreate"}
    spec = {"containers": [container], "volumes": [{"name": "node", "hostPath": host_path}]}
    user.kubectl(
        "run reader --image=x --restart=Never", f"--overrides={json.dumps({'spec': spec})}"
    )
    user.kubectl("wait pod/reader --for=jsonpath={.status.phase}=Succeeded --timeout=120s")
    assert user.kubectl("logs reader") == "my sources\nwritten\nno\n"
    assert not Path("/only-on-the-node").exists()


def test_a_pod_without_its_image_does_not_run_on_the_hosts_files(user: User) -> None:
    user.kubectl("run absent --image=absent --image-pull-policy=Never --command -- true")
    reason = "{.status.containerStatuses[0].state.waiting.reason}=ErrImageNeverPull"
    user.kubectl(f"wait pod/absent --for=jsonpath={reason} --timeout=120s")


def test_exit_codes_match_kind(user: User) -> None:
    exists = 'failed to create cluster: node(s) already exist for a cluster with the name "v1.x"'
    assert user.kind("create cluster --name v1.x") == (1, "", f"ERROR: {exists}\n")
    assert user.kind("-q delete cluster --name absent") == (0, "", "")
    assert user.kind("get kubeconfig") == (1, "", 'ERROR: no nodes found for cluster "kind"\n')
    assert user.kind("get clusters --bad") == (1, "", "ERROR: unrecognized arguments: --bad\n")


@pytest.mark.parametrize(
    ("namespace", "name", "label"),
    [
        ("kube-system", "coredns", "k8s-app=kube-dns"),
        ("local-path-storage", "local-path-provisioner", "app=local-path-provisioner"),
    ],
)
def test_a_script_can_wait_for_an_addon(user: User, namespace: str, name: str, label: str) -> None:
    flags = f"--namespace={namespace} --timeout=60s"
    ready = user.kubectl(f"wait pods -l {label} --for=condition=Ready {flags}")
    assert ready == f"pod/{name}-{NODE} condition met\n"
    user.kubectl(f"wait deployment/{name} --for=condition=Available {flags}")
    assert "successfully" in user.kubectl(f"rollout status deployment/{name} {flags}")


def test_a_mirror_pod_shows_the_restarts_and_the_log_of_its_service(user: User) -> None:
    names = [
        "coredns",
        "etcd",
        "kindnet",
        "kube-apiserver",
        "kube-controller-manager",
        "kube-proxy",
        "kube-scheduler",
    ]
    pod_names = user.kubectl("-n kube-system get pods -o name")
    assert pod_names.split() == [f"pod/{name}-{NODE}" for name in names]
    pod = f"-n kube-system pod/kube-scheduler-{NODE}"
    user.kubectl("-n kube-system create role reader --verb=get --resource=pods")
    user.kubectl("-n kube-system create rolebinding reader --role=reader --user=bob")
    with pytest.raises(AssertionError, match='User "bob" cannot get resource "pods'):
        user.kubectl(f"logs {pod} --as=bob")
    with Lines(["kubectl", "logs", "--follow", *pod.split()], user.env) as lines:
        killed = user.cluster.kill("scheduler")
        lines.read_until(lambda line: f"pid={killed} " in line)
        lines.read_until(lambda line: "event=starting" in line)
    terminated = "{.status.containerStatuses[0].lastState.terminated.exitCode}=137"
    user.kubectl(f"wait {pod} --for=jsonpath={terminated} --timeout=60s")
    user.kubectl(f"delete {pod} --now")
    user.kubectl(f"wait {pod} --for=create --timeout=60s")
    user.kubectl(f"wait {pod} --for=condition=Ready --timeout=60s")
    assert user.kubectl(f"get {pod} -ojsonpath={{..restartCount}}") == "1"


@pytest.mark.needs("curl")
def test_a_port_mapping_reaches_a_pod_and_its_log_is_exported(
    user: User, image: str, tmp_path: Path
) -> None:
    port = free_port()
    container = {
        "name": "web",
        "image": image,
        "command": ["busybox", "httpd", "-f", "-vv", "-p", str(port)],
        "ports": [{"containerPort": port, "hostPort": 8080}],
        "readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 1},
    }
    spec = {"containers": [container], "terminationGracePeriodSeconds": 0}
    user.kubectl("run web --image=none", f"--overrides={json.dumps({'spec': spec})}")
    user.kubectl("wait pod/web --for=condition=Ready --timeout=120s")
    # until the route exists
    retry_flags = ("--retry", "60", "--retry-delay", "1", "--retry-all-errors")
    page = run("curl", "-s", "--noproxy", "*", *retry_flags, f"http://127.0.0.1:{user.port}/absent")
    assert "404 Not Found" in page
    assert user.kind(f"export logs {tmp_path} -n v1.x -q") == (0, f"{tmp_path}\n", "")
    (log,) = tmp_path.glob("v1.x-worker/pods/default_web_*/web/0.log")
    assert "url:/absent" in log.read_text()
    assert "event=starting" in (tmp_path / "services/apiserver.log").read_text()
