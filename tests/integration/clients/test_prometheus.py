"""Prometheus, and VictoriaMetrics with Kubernetes service discovery, scrape the cluster.

Debian builds Prometheus without Kubernetes service discovery; VictoriaMetrics reads the same
configuration.
"""

import json
import ssl
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml

from pybernetes.cluster.plan import store_metrics_addresses
from pybernetes.pytest import Clusters
from pybernetes.testing.ports import free_port
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.http_client import fetch
from tests.support.local_cluster import LocalCluster, load_images
from tests.support.paths import MANIFESTS
from tests.support.requirements import require
from tests.support.scrapes import Scrape
from tests.support.waiting import until

ROLES = ("node", "pod", "service", "endpoints", "endpointslice", "ingress")
OBJECTS = """
apiVersion: v1
kind: Node
metadata: {name: node-1}
---
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  nodeName: node-1
  containers: [{name: main, image: nginx, ports: [{containerPort: 80, name: http}]}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {ports: [{port: 80, name: http}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: web}
subsets: [{addresses: [{ip: 192.0.2.2}], ports: [{port: 80, name: http}]}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-1, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.2]}]
ports: [{port: 80, name: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {rules: [{host: web.example}]}
"""
STATUS = {
    "node/node-1": {
        "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}},
    },
    "pod/web": {"phase": "Running", "podIP": "192.0.2.2", "podIPs": [{"ip": "192.0.2.2"}]},
}
INSTANCES = {
    ("node", "192.0.2.1:10250"),
    ("pod", "192.0.2.2:80"),
    ("service", "web.default.svc:80"),
    ("endpoints", "192.0.2.2:80"),
    ("endpointslice", "192.0.2.2:80"),
    ("ingress", "web.example"),
}


def tls(kube: ApiServerProcess) -> dict[str, str]:
    files = kube.certificates[ADMIN]
    return {"ca_file": str(files.ca), "cert_file": str(files.cert), "key_file": str(files.key)}


def discovery_job(kube: ApiServerProcess, role: str) -> dict[str, Any]:
    """Return a job that discovers a role's targets and redirects each scrape to the API server."""
    server = f"127.0.0.1:{kube.port}"
    sd_config = {"role": role, "api_server": f"https://{server}", "tls_config": tls(kube)}
    return {
        "job_name": role,
        "scheme": "https",
        "tls_config": tls(kube),
        "kubernetes_sd_configs": [sd_config],
        "relabel_configs": [
            {"source_labels": ["__meta_kubernetes_service_name"], "regex": "kubernetes"}
            | {"action": "drop"},
            {"source_labels": ["__address__"], "target_label": "instance"},
            {"target_label": "__address__", "replacement": server},
        ],
    }


@contextmanager
def run_scraper(directory: Path, jobs: list[dict[str, Any]], *command: str) -> Iterator[str]:
    """Run a scraper; yield the address of its HTTP API.

    `CONFIG`, `DATA` and `ADDRESS` in the command are placeholders for the actual values.
    """
    require(command[0])
    config = directory / "scrape.yaml"
    settings = {"scrape_interval": "1s", "scrape_timeout": "1s"}
    config.write_text(yaml.safe_dump({"global": settings, "scrape_configs": jobs}))
    address = f"127.0.0.1:{free_port()}"
    values = {"CONFIG": str(config), "DATA": str(directory / "data"), "ADDRESS": address}
    words = [word.partition("=") for word in command]
    arguments = [name + equals + values.get(value, value) for name, equals, value in words]
    with (directory / "log").open("wb") as log:
        process = subprocess.Popen(arguments, stdout=log, stderr=log)
        try:
            yield f"http://{address}/api/v1"
        finally:
            process.terminate()
            process.wait(20)


def wait_for_data(url: str, read: Callable[[Any], Any], predicate: Callable[[Any], bool]) -> None:
    def unmet() -> list[Any]:
        status, text = fetch(url, timeout_s=5)
        if status != 200:
            return [text]
        data = read(json.loads(text)["data"])
        return [] if predicate(data) else [data]

    until(unmet, [], what=url, ignoring=(OSError,))


def healthy(targets: Any) -> set[tuple[str, str]]:
    labels = [each["labels"] for each in targets["activeTargets"] if each["health"] == "up"]
    return {(each["job"], each["instance"]) for each in labels}


def test_prometheus_scrapes_pybernetes_metrics(kube: ApiServerProcess, tmp_path: Path) -> None:
    server = f"127.0.0.1:{kube.port}"
    job = {"job_name": "apiserver", "scheme": "https", "tls_config": tls(kube)}
    job |= {"static_configs": [{"targets": [server]}]}
    flags = ("--config.file=CONFIG", "--storage.tsdb.path=DATA", "--web.listen-address=ADDRESS")
    with run_scraper(tmp_path, [job], "prometheus", *flags) as api:
        wait_for_data(f"{api}/targets", healthy, lambda data: data == {("apiserver", server)})
        query = urllib.parse.quote('sum(apiserver_request_total{resource="namespaces",code="201"})')
        kube.add_namespace("counted")
        wait_for_data(
            f"{api}/query?query={query}", lambda data: data["result"], lambda data: len(data) == 1
        )


def test_service_discovery_finds_every_role_and_tracks_changes(
    kube: ApiServerProcess, tmp_path: Path
) -> None:
    kube.add_namespace("default")
    kube.kubectl("create", "-f", "-", stdin=OBJECTS)
    for name, status in STATUS.items():
        patch = json.dumps({"status": status})
        kube.kubectl("patch", name, "--subresource=status", "--type=merge", "-p", patch)
    jobs = [discovery_job(kube, role) for role in ROLES]
    flags = ("-promscrape.config=CONFIG", "-storageDataPath=DATA", "-httpListenAddr=ADDRESS")
    interval_flag = "-promscrape.kubernetesSDCheckInterval=1s"
    with run_scraper(tmp_path, jobs, "victoria-metrics", *flags, interval_flag) as api:
        wait_for_data(f"{api}/targets", healthy, lambda data: data == INSTANCES)
        kube.kubectl("delete", "ingress/web", "endpoints/web")
        ip_patch = '{"status":{"podIP":"192.0.2.3","podIPs":[{"ip":"192.0.2.3"}]}}'
        kube.kubectl("patch", "pod/web", "--subresource=status", "--type=merge", "-p", ip_patch)
        expected = {
            (role, address)
            for role, address in INSTANCES
            if role not in ("ingress", "endpoints", "pod")
        }
        expected |= {("pod", "192.0.2.3:80")}
        wait_for_data(f"{api}/targets", healthy, lambda data: data == expected)


KUBELET_PATHS = ("", "/cadvisor", "/resource", "/probes")
CPU = 'rate(container_cpu_usage_seconds_total{image!="",pod="busy"}[1m])'
"""The query that the rules of Kubernetes' dashboards use."""


@pytest.fixture
def account(small_cluster: LocalCluster, tmp_path: Path) -> Iterator[Path]:
    """Provide a Prometheus pod's `token` and `ca.crt`, and run a busy pod to produce metrics."""
    kubectl = small_cluster.kubectl
    kubectl("create", "serviceaccount", "prometheus")
    verbs = "--verb=get,list,watch"
    resources = "--resource=nodes,nodes/metrics"
    kubectl("create", "clusterrole", "prometheus", verbs, resources)
    bound = ("--clusterrole=prometheus", "--serviceaccount=default:prometheus")
    kubectl("create", "clusterrolebinding", "prometheus", *bound)
    busy = ("--image=shell:1", "--command", "--", "sh", "-c", "while :; do sleep 0.1; done")
    kubectl("run", "busy", *busy)
    (tmp_path / "token").write_text(kubectl("create", "token", "prometheus").strip())
    (tmp_path / "ca.crt").write_bytes((small_cluster.spec.pki / "ca.crt").read_bytes())
    yield tmp_path
    kubectl("delete", "pod/busy", "serviceaccount/prometheus", "--now")
    kubectl("delete", "clusterrole/prometheus", "clusterrolebinding/prometheus")


def kubelet_job(account: Path, path: str) -> dict[str, Any]:
    """Return the standard kubelet scrape job, without its target discovery."""
    return {
        "job_name": f"kubelet{path}",
        "scheme": "https",
        "metrics_path": f"/metrics{path}",
        "tls_config": {"ca_file": str(account / "ca.crt")},
        "authorization": {"credentials_file": str(account / "token")},
    }


def test_nodes_are_scraped_by_a_service_account(small_cluster: LocalCluster, account: Path) -> None:
    status = small_cluster.kubectl_json("get", "node", "node-1")["status"]
    address = next(each["address"] for each in status["addresses"] if each["type"] == "InternalIP")
    target = f"{address}:{status['daemonEndpoints']['kubeletEndpoint']['Port']}"
    server = f"https://127.0.0.1:{small_cluster.spec.api_port}"
    expected = {(f"kubelet{path}", target) for path in KUBELET_PATHS}

    static = {"static_configs": [{"targets": [target]}]}
    jobs = [kubelet_job(account, path) | static for path in KUBELET_PATHS]
    flags = ("--config.file=CONFIG", "--storage.tsdb.path=DATA", "--web.listen-address=ADDRESS")
    with run_scraper(account, jobs, "prometheus", *flags) as api:
        wait_for_data(f"{api}/targets", healthy, lambda data: data == expected)
        query = urllib.parse.quote(f"{CPU} > 0")
        wait_for_data(
            f"{api}/query?query={query}", lambda data: data["result"], lambda data: len(data) == 1
        )

    jobs = []
    for path in KUBELET_PATHS:
        job = kubelet_job(account, path)
        sd_config = {"role": "node", "api_server": server, "tls_config": job["tls_config"]}
        jobs.append(
            job | {"kubernetes_sd_configs": [sd_config | {"authorization": job["authorization"]}]}
        )
    flags = ("-promscrape.config=CONFIG", "-storageDataPath=DATA", "-httpListenAddr=ADDRESS")
    with run_scraper(account, jobs, "victoria-metrics", *flags) as api:
        wait_for_data(f"{api}/targets", healthy, lambda data: len(data) == len(KUBELET_PATHS))


JOBS = MANIFESTS / "prometheus-jobs.yaml"
SUBJECT_FLAG = "--serviceaccount=default:prometheus"
RBAC_OBJECTS = (
    "serviceaccount prometheus",
    "clusterrole prometheus --verb=get,list,watch --resource=nodes,pods,services,endpoints",
    f"clusterrolebinding prometheus --clusterrole=prometheus {SUBJECT_FLAG}",
    f"clusterrolebinding prometheus-metrics --clusterrole=system:monitoring {SUBJECT_FLAG}",
)
DASHBOARDS = {
    "kube-scheduler": (
        "scheduler_scheduling_attempt_duration_seconds_bucket",
        "scheduler_scheduling_algorithm_duration_seconds_bucket",
        "scheduler_pod_scheduling_sli_duration_seconds_bucket",
        'scheduler_pending_pods{queue="unschedulable"}',
        'rest_client_requests_total{code=~"2.."}',
        'leader_election_master_status{name="kube-scheduler"} == 1',
    ),
    "kube-controller-manager": (
        "workqueue_adds_total",
        "workqueue_depth",
        "workqueue_queue_duration_seconds_bucket",
        'rest_client_request_duration_seconds_bucket{verb="POST"}',
        "node_collector_zone_size == 1",
        "process_resident_memory_bytes",
    ),
    "kube-proxy": (
        "kubeproxy_sync_proxy_rules_duration_seconds_bucket",
        "kubeproxy_network_programming_duration_seconds_count > 0",
        "process_cpu_seconds_total",
    ),
    "kube-apiserver": (
        'apiserver_request_total{resource="pods",subresource="binding",code="201"}',
        'apiserver_request_sli_duration_seconds_bucket{verb="POST",le="1.0"} > 0',
        "apiserver_client_certificate_expiration_seconds_count > 0",
        "workqueue_depth",
    ),
    "kubelet": (
        "kubelet_running_pods",
        'rest_client_requests_total{code="200"}',
        'kubelet_runtime_operations_errors_total{operation_type="run_podsandbox"}',
        "kubelet_certificate_manager_client_ttl_seconds > 604800",
        'volume_manager_total_volumes{state="actual_state_of_world"} > 0',
        'storage_operation_duration_seconds_count{volume_plugin="kubernetes.io/projected"} > 0',
    ),
}
"""The series that Kubernetes' own dashboards query, by job."""


@pytest.fixture
def monitor(small_cluster: LocalCluster, tmp_path: Path) -> Iterator[list[dict[str, Any]]]:
    """Jobs with Kubernetes discovery, and their service account."""
    for each in RBAC_OBJECTS:
        small_cluster.kubectl("create", *each.split())
    (tmp_path / "token").write_text(small_cluster.kubectl("create", "token", "prometheus").strip())
    (tmp_path / "ca.crt").write_bytes((small_cluster.spec.pki / "ca.crt").read_bytes())
    block = JOBS.read_text()
    for file in ("ca.crt", "token"):
        block = block.replace(f"_file: {file}", f"_file: {tmp_path / file}")
    yield yaml.safe_load(block.replace(":6443", f":{small_cluster.spec.api_port}"))[
        "scrape_configs"
    ]
    for each in RBAC_OBJECTS:
        small_cluster.kubectl("delete", *each.split()[:2])


def test_kubernetes_discovery_finds_every_component_and_fills_its_dashboard(
    small_cluster: LocalCluster, monitor: list[dict[str, Any]], tmp_path: Path
) -> None:
    sleep_flags = ("--image=shell:1", "--port=80", "--expose", "--command", "--", "sleep", "60")
    small_cluster.kubectl("run", "seen", *sleep_flags)
    flags = ("-promscrape.config=CONFIG", "-storageDataPath=DATA", "-httpListenAddr=ADDRESS")
    no_latency_flag = "-search.latencyOffset=0s"
    with run_scraper(tmp_path, monitor, "victoria-metrics", *flags, no_latency_flag) as api:
        wait_for_data(
            f"{api}/targets", lambda data: {job for job, _ in healthy(data)}, set(DASHBOARDS).__eq__
        )
        for job, queries in DASHBOARDS.items():
            for query in queries:
                name, brace, rest = query.partition("{")
                job_query = f'{name}{{job="{job}",{rest}' if brace else _of_job(query, job)
                url = f"{api}/query?query={urllib.parse.quote(job_query)}"
                wait_for_data(url, lambda data: data["result"], bool)
    small_cluster.kubectl("delete", "pod/seen", "service/seen", "--now")


def _of_job(query: str, job: str) -> str:
    name, _, rest = query.partition(" ")
    return f'{name}{{job="{job}"}} {rest}'


def test_component_metrics_require_authentication_and_authorization(
    small_cluster: LocalCluster, account: Path
) -> None:
    trust = ssl.create_default_context(cafile=account / "ca.crt")
    token = (account / "token").read_text()  # authorized for node metrics only

    def status(component: str, path: str, token: str = "") -> int:
        address = f"https://127.0.0.1:{small_cluster.spec.ports[component]}{path}"
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        return fetch(urllib.request.Request(address, headers=headers), trust, timeout_s=10).status

    for component in ("scheduler", "controller", "proxy"):
        assert [status(component, path) for path in ("/livez", "/readyz", "/healthz")] == [200] * 3
        assert status(component, "/metrics") == 401
        assert status(component, "/metrics", "wrong") == 401
        assert status(component, "/metrics", token) == 403


def test_the_store_is_scraped_without_credentials(
    small_cluster: LocalCluster, tmp_path: Path
) -> None:
    [target] = store_metrics_addresses(small_cluster.spec).values()
    job = {"job_name": "etcd", "static_configs": [{"targets": [target]}]}
    flags = ("--config.file=CONFIG", "--storage.tsdb.path=DATA", "--web.listen-address=ADDRESS")
    with run_scraper(tmp_path, [job], "prometheus", *flags) as api:
        query = urllib.parse.quote("etcd_server_has_leader == 1 and etcd_mvcc_put_total > 0")
        wait_for_data(
            f"{api}/query?query={query}", lambda data: data["result"], lambda data: len(data) == 1
        )


@pytest.fixture
def own_cluster(pyb_factory: Clusters, kubectl: None) -> Iterator[LocalCluster]:
    """A dedicated cluster, so that no other test's pods affect the counters."""
    require("root")
    with pyb_factory.in_processes() as up:
        yield LocalCluster.of(load_images(up).spec)


def test_pod_lifecycle_updates_the_kubelet_metrics(own_cluster: LocalCluster) -> None:
    def counts() -> list[float]:
        own_cluster.settle()
        metrics = Scrape(own_cluster.kubectl("get", "--raw", "/api/v1/nodes/node-1/proxy/metrics"))
        cgroups = "kubelet_cgroup_manager_duration_seconds_count"
        return [
            metrics.sum("kubelet_pod_start_duration_seconds_count"),
            metrics.sum("kubelet_runtime_operations_total", operation_type="start_container"),
            metrics.sum("storage_operation_duration_seconds_count", status="success"),
            metrics.sum(cgroups, operation_type="create"),
            metrics.sum(cgroups, operation_type="destroy"),
            metrics.sum("volume_manager_total_volumes", state="desired_state_of_world"),
            metrics.sum("volume_manager_total_volumes", state="actual_state_of_world"),
        ]

    def deltas() -> list[float]:
        return [current - previous for current, previous in zip(counts(), before, strict=True)]

    before = counts()
    own_cluster.kubectl("run", "counted", "--image=shell:1", "--command", "--", "sleep", "600")
    own_cluster.kubectl("wait", "pod/counted", "--for=condition=Ready", "--timeout=60s")
    assert deltas() == [1, 1, 1, 1, 0, 1, 1]  # its one volume holds the service account's token
    own_cluster.kill("node-1")
    before = [0.0] * len(before)
    assert deltas() == [0, 0, 0, 0, 0, 1, 1]  # the restarted agent only adopted the running pod
    own_cluster.kubectl("delete", "pod/counted", "--now")
    assert deltas() == [0, 0, 0, 0, 1, 0, 0]
