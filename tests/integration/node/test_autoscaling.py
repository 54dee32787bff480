"""The node autoscaler, with simulated nodes and with real ones."""

import json
import shlex
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Event, Node, Pod
from pybernetes.cluster import run_dir
from pybernetes.contracts.node_autoscaling import SAFE_TO_EVICT, SCALE_DOWN_STATUS
from pybernetes.linux.netlink import Netlink
from pybernetes.machinery.resource import Json
from pybernetes.pytest import Cluster, Clusters, Pyb
from tests.support import shell_image
from tests.support.document_steps import steps
from tests.support.local_cluster import PYBERNETES, LocalCluster, run
from tests.support.paths import ROOT
from tests.support.python_image import provide_python_image
from tests.support.traffic import Traffic
from tests.support.waiting import until

GROUPS = """
nodes:
  - {name: small, max: 4, capacity: {cpu: 2}}
  - {name: gpu, max: 1, labels: {gpu: "yes"}, taints: ["gpu:NoSchedule"]}
"""


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    file = tmp_path_factory.mktemp("groups") / "simulated.yaml"
    file.write_text(GROUPS)
    with pyb_factory(nodes=0, simulated_config=file, scale_down_delay="0s") as started:
        yield started


def workload(kind: str, name: str, cpu: str, replicas: int = 0, **spec: object) -> Json:
    resources = {"requests": {"cpu": cpu}}
    container = {"name": "main", "image": "any", "resources": resources}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], **spec}}
    count = {"replicas": replicas} if replicas else {}
    return {
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": name},
        "spec": {**count, "selector": {"matchLabels": {"app": name}}, "template": template},
    }


def node_names(pyb: Pyb) -> list[str]:
    return sorted(node.metadata.name for node in pyb.list(Node))


def messages(pyb: Pyb, reason: str) -> set[str]:
    return {each.message for each in pyb.list(Event) if each.reason == reason}


def why(pyb: Pyb, subject: str) -> str:
    return " ".join(run(PYBERNETES, "why", subject, f"--kubeconfig={pyb.kubeconfig}").split())


def test_a_group_grows_from_zero_and_why_says_what_holds_it(cluster: Cluster) -> None:
    with cluster.namespace() as pyb:
        gpu = {
            "nodeSelector": {"gpu": "yes"},
            "tolerations": [{"key": "gpu", "operator": "Exists"}],
        }
        tree = workload("Deployment", "train", "5", 2, **gpu)
        tree["spec"]["template"]["metadata"]["annotations"] = {SAFE_TO_EVICT: "false"}
        pyb.apply(tree)
        pyb.wait(Deployment, "train", lambda found: found.status.ready_replicas == 1)
        assert node_names(pyb) == ["gpu-1"]
        triggered = {"pod triggered scale-up: [{gpu 0->1 (max: 1)}]"}
        until(lambda: messages(pyb, "TriggeredScaleUp"), triggered)
        full = 'group "gpu": max node group size reached (1)'
        until(lambda: full in why(pyb, "deployment/train"))
        pyb.wait(Node, "gpu-1", lambda node: "50%" in _status(node))
        assert 'has not removed node "gpu-1": its pods request 50%' in why(pyb, "node/gpu-1")
        pyb.delete("deployment", "train")
        until(lambda: node_names(pyb), [])


def _status(node: Node) -> str:
    return node.metadata.annotations.get(SCALE_DOWN_STATUS, "")


def test_a_pod_gets_no_node_on_which_daemon_sets_leave_no_room(cluster: Cluster) -> None:
    with cluster.namespace() as pyb:
        pyb.apply(workload("DaemonSet", "agent", "1"))
        pyb.settle()
        pyb.apply(workload("Deployment", "web", "1500m", 1))
        refusals = until(lambda: messages(pyb, "NotTriggerScaleUp"))
        assert all('group "small": Insufficient cpu' in each for each in refusals)
        assert node_names(pyb) == []


def test_real_nodes_come_and_go_in_one_process(pyb_factory: Clusters) -> None:
    with (
        pyb_factory(runtime="fake", node_cpu=1, max_nodes=3, scale_down_delay="0s") as started,
        started.namespace() as pyb,
    ):
        pyb.apply(workload("Deployment", "web", "600m", 2))
        pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 2)
        until(lambda: node_names(pyb), ["node-1", "node-2"])
        pyb.delete("deployment", "web")
        until(lambda: node_names(pyb), ["node-1"])


SERVER = """
import http.server, os, signal
held = {}

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/idle":
            held.clear()
        elif self.path == "/load" and not held:
            held["memory"] = b"x" * (64 << 20)
        self.send_response(200)
        self.end_headers()
    def log_message(self, *_):
        pass

signal.signal(signal.SIGTERM, signal.SIG_IGN)
http.server.HTTPServer((os.environ["IP"], 8080), Handler).serve_forever()
"""
"""A server whose load is memory, which does not depend on spare CPU. It serves until killed."""
WEB = """
apiVersion: apps/v1
kind: Deployment
metadata: {{name: web}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: web}}}}
  template:
    metadata: {{labels: {{app: web}}}}
    spec:
      terminationGracePeriodSeconds: 600
      containers:
        - name: main
          image: python:3.14-slim
          command: [python3, -c, {program}]
          env:
            - {{name: IP, valueFrom: {{fieldRef: {{fieldPath: status.podIP}}}}}}
          resources: {{requests: {{cpu: 400m}}}}
          readinessProbe: {{tcpSocket: {{port: 8080}}, periodSeconds: 1, failureThreshold: 600}}
---
apiVersion: v1
kind: Service
metadata: {{name: web}}
spec: {{selector: {{app: web}}, ports: [{{port: 8080}}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{name: web}}
spec: {{selector: {{matchLabels: {{app: web}}}}, minAvailable: 1}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {{name: web}}
spec:
  scaleTargetRef: {{apiVersion: apps/v1, kind: Deployment, name: web}}
  minReplicas: 2
  maxReplicas: 5
  metrics:
    - type: Resource
      resource: {{name: memory, target: {{type: AverageValue, averageValue: 48Mi}}}}
  behavior:
    scaleDown: {{stabilizationWindowSeconds: 0}}
"""


def test_load_raises_an_hpa_and_the_nodes_and_both_fall_although_services_are_killed(
    pyb_factory: Clusters, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYBERNETES_CONTROLLER_HORIZONTAL_POD_AUTOSCALER_SYNC_PERIOD_S", "1")
    with pyb_factory.in_processes(
        node_cpu=1, max_nodes=3, scale_down_delay="1s", scale_down_threshold=1
    ) as started:
        assert started.spec is not None
        spec = started.spec
        provide_python_image(LocalCluster.of(spec))
        pyb = started.namespace()
        pyb.apply(WEB.format(program=json.dumps(SERVER)))
        pyb.wait(Deployment, "web", lambda web: web.status.ready_replicas == 2)
        with Traffic(f"http://{pyb.address('web')}", threads=1, pause_s=0.05) as traffic:
            released: set[str] = set()

            def state(path: str) -> tuple[list[str], int]:
                """Set the pods' load, and end those that the proxy has dropped; then count."""
                pods = pyb.list(Pod)
                ending = {x.metadata.name for x in pods if x.metadata.deletion_timestamp}
                for pod in pods:
                    statuses = pod.status.container_statuses
                    if pod.metadata.name not in ending and any(x.ready for x in statuses):
                        with closing(HTTPConnection(pod.status.pod_ip, 8080)) as connection:
                            connection.request("GET", path)
                            connection.getresponse()
                if ending := ending - released:
                    started.kill("autoscaler")
                    LocalCluster.of(spec).settle("controller", "proxy")
                    traffic.wait_for(2)
                    flags = ("--grace-period=1", "--wait=false", "--ignore-not-found")
                    pyb.kubectl("delete", "pods", *ending, *flags)
                    released.update(ending)
                return node_names(pyb), len(pods)

            until(lambda: len(state("/load")[0]) > 1)
            started.kill("autoscaler")
            started.kill("scheduler")
            until(lambda: state("/load"), (["node-1", "node-2", "node-3"], 5))
            pyb.wait(Deployment, "web", lambda web: web.status.ready_replicas == 5)
            until(lambda: state("/idle"), (["node-1"], 2))
            traffic.wait_for(2)
        assert traffic.failures == []
        until(lambda: list(spec.added_nodes_dir.iterdir()), [])
        assert [each.name for each in (spec.data_dir / "nodes").iterdir()] == ["node-1"]
        assert [x for x in run_dir.running_pids(spec.run) if x.startswith("node-")] == ["node-1"]
        if spec.privileged:
            with Netlink() as links:
                addresses = links.addresses(links.index(spec.bridge) or 0)
            assert [str(each.ip) for each in addresses] == [spec.gateway_ip]
        leases = pyb.kubectl("get", "leases", "--namespace=kube-node-lease", "--output=name")
        assert leases.split() == ["lease.coordination.k8s.io/node-1"]


def test_the_documented_example_runs_across_down_and_up(tmp_path: Path) -> None:
    up, *others = steps((ROOT / "docs/node-autoscaling.md").read_text(), "autoscaling")
    local = LocalCluster(tmp_path / "cluster")
    try:
        local.up(*up.command.split()[2:])
        local.load(shell_image.archive(shell_image.BUSYBOX))
        for step in others:
            program, *arguments = shlex.split(step.command, comments=True)
            if program == "kubectl":
                local.kubectl(*arguments)
            else:
                local.down()
                local.up()
                assert {"autoscaler", "node-2", "node-3"} <= local.processes().keys()
                run(PYBERNETES, *arguments, f"--data-dir={local.data_dir}")
    finally:
        local.down()
