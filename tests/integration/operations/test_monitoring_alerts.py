"""A real Prometheus evaluates the alerts and dashboards on a cluster with real faults."""

import base64
import json
import re
import shlex
import signal
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from pybernetes.component.tls import TlsFiles, client_ssl_context
from pybernetes.operations.faults import service_faults
from pybernetes.testing.ports import free_port
from tests.support import shop
from tests.support.http_client import fetch
from tests.support.local_cluster import PYBERNETES, LocalCluster, run, running
from tests.support.paths import MANIFESTS
from tests.support.planted_faults import deploy_storefront, planted
from tests.support.prometheus import (
    LATENCY_ALERTS,
    Prometheus,
    alert_rules,
    dashboards,
    interpolate,
    running_prometheus,
    shorten,
    until_empty,
)
from tests.support.requirements import require
from tests.support.webhook_server import WebhookServer

pytestmark = pytest.mark.timeout(400)

# The label matchers that each alert must satisfy to identify its cause.
OBJECT_ALERTS = {
    "PodCrashLooping": 'pod=~"checkout-.*",container="checkout"',
    "ContainerOOMKilled": 'pod=~"recommender-.*"',
    "PodNotScheduled": 'pod=~"forecast-.*"',
    "PodNotStarting": 'pod=~"mailer-.*"',
    "PodNotReady": 'pod=~"inventory-.*"',
    "DeploymentDegraded": 'deployment="inventory"',
    "DeploymentRolloutStuck": 'deployment="forecast"',
    "StatefulSetDegraded": 'statefulset="orders-db"',
    "DaemonSetDegraded": 'daemonset="agent"',
    "JobFailed": 'job_name="migration"',
    "ResourceQuotaExhausted": 'resourcequota="jobs",resource="count/jobs.batch"',
    "NodeNotReady": 'node="simulated-1"',
    "APIServiceUnavailable": 'name="v1.example.com"',
    "APIServerErrors": 'instance="apiserver"',
    "IngressErrors": 'route=~".*shop/broken"',
}
RESTART_ALERTS = {"ComponentRestarting": 'job="kube-scheduler"'}
CONTROLLER_ALERTS = {"TargetDown": 'job="kube-controller-manager"', "StateMetricsMissing": ""}
QUORUM_ALERTS = {"StoreNoLeader": 'instance="store-1"'}
RESOURCE_ALERTS = {
    "NodePressure": 'node="node-1",condition="MemoryPressure"',
    "StoreNearQuota": 'instance="store-1"',
    "APIServerSlow": 'instance="apiserver"',
    "APIServerRejectingRequests": 'flow_schema="tight"',
}
UNIT_TESTED_ALERT = "StoreSlowDisk"
"""The alert that only unit tests cover, because this test cannot slow down fsync."""

PLANTED = (
    "crash-loop",
    "oom-kill",
    "unschedulable",
    "missing-configmap",
    "failing-probe",
    "unbound-pvc",
)
SLOW_WEBHOOK_S = 3
QUOTA_BYTES = 20_000_000
FILLER_BYTES = 500_000
CONFIGMAPS = f"/api/v1/namespaces/{shop.NAMESPACE}/configmaps"


def test_every_alert_is_covered_by_a_test() -> None:
    tested = [
        *OBJECT_ALERTS,
        *RESTART_ALERTS,
        *CONTROLLER_ALERTS,
        *QUORUM_ALERTS,
        *RESOURCE_ALERTS,
        UNIT_TESTED_ALERT,
    ]
    assert sorted(tested) == sorted(alert_rules())


@contextmanager
def monitored(cluster: LocalCluster, directory: Path) -> Iterator[Prometheus]:
    data_dir_flag = f"--data-dir={cluster.data_dir}"
    port = f"--prometheus-port={free_port()}"
    output = run(PYBERNETES, "monitoring", directory, data_dir_flag, port)
    shorten(directory)
    with running_prometheus(output, directory / "prometheus.log") as prometheus:
        yield prometheus


def call(cluster: LocalCluster, path: str, body: Any = None, user: str = "") -> int:
    pki = cluster.spec.pki
    data = body and json.dumps(body).encode()
    context = client_ssl_context(TlsFiles(pki / "ca.crt", pki / "admin.crt", pki / "admin.key"))
    headers = {"Content-Type": "application/json"} | ({"Impersonate-User": user} if user else {})
    url = f"https://127.0.0.1:{cluster.api_port}{path}"
    return fetch(urllib.request.Request(url, data, headers), context).status


def wait_for(
    prometheus: Prometheus, alerts: dict[str, str], load: Callable[[], object] = lambda: None
) -> None:
    """Wait until each of these alerts has fired."""

    def not_fired() -> list[str]:
        load()
        fired = 'last_over_time(ALERTS{{alertstate="firing",alertname="{}",{}}}[10m])'
        return [
            name for name, item in alerts.items() if not prometheus.query(fired.format(name, item))
        ]

    until_empty(not_fired)


class Shop:
    """A cluster with a healthy application, and its Prometheus."""

    def __init__(self, cluster: LocalCluster, prometheus: Prometheus) -> None:
        self.cluster = cluster
        self.prometheus = prometheus
        address = "{.status.loadBalancer.ingress[0].ip}"
        self.kubectl("wait", "ingress/storefront", f"--for=jsonpath={address}", "--timeout=90s")
        self._ingress = self.kubectl("get", "ingress/storefront", f"-o=jsonpath={address}")

    def kubectl(self, *arguments: str) -> str:
        return self.cluster.kubectl("-n", shop.NAMESPACE, *arguments)

    def browse(self, host: str) -> int:
        request = urllib.request.Request(f"http://{self._ingress}/", headers={"Host": host})
        return fetch(request).status

    def load(self) -> None:
        self.browse("shop.localhost")
        call(self.cluster, CONFIGMAPS, {"metadata": {"generateName": "load-"}})
        call(self.cluster, f"{CONFIGMAPS}/missing")

    def failing_load(self) -> None:
        self.load()
        self.browse("broken.localhost")
        for _ in range(5):
            call(self.cluster, CONFIGMAPS, {"metadata": {"name": "a", "labels": {"hook": "down"}}})


@pytest.fixture(scope="module")
def healthy(tmp_path_factory: pytest.TempPathFactory, kubectl: None) -> Iterator[Shop]:
    """A healthy cluster. The first test checks that no alert is active; later tests add faults."""
    require("root", "prometheus")
    directory = tmp_path_factory.mktemp("monitoring")
    with running(LocalCluster(directory / "cluster", stores=3, simulated_nodes=1)) as cluster:
        cluster.kubectl("cordon", "simulated-1")
        deploy_storefront(cluster)
        cluster.kubectl("apply", "-f", str(MANIFESTS / "monitoring-healthy.yaml"))
        cluster.kubectl(
            "-n", shop.NAMESPACE, "wait", "job/done", "--for=condition=Complete", "--timeout=90s"
        )
        with monitored(cluster, directory / "output") as prometheus:
            yield Shop(cluster, prometheus)


@pytest.fixture(scope="module")
def baseline_rules(healthy: Shop) -> list[Any]:
    """The rules as Prometheus reports them under load, before any fault."""
    prometheus = healthy.prometheus
    rules = []
    prometheus.wait_for_targets(
        [
            ("apiserver", "apiserver"),
            ("kube-scheduler", "scheduler"),
            ("kube-proxy", "proxy"),
            ("kube-controller-manager", "controller"),
            ("kube-state-metrics", "controller"),
            *(("etcd", f"store-{number}") for number in (1, 2, 3)),
            ("kubelet", "node-1"),
        ]
    )

    def active() -> list[Any]:
        healthy.load()
        if not prometheus.query("min(sum_over_time(up[1m])) >= 4"):
            return ["too few scrapes for the rules to have seen rates"]
        rules[:] = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
        return [
            alert
            for item in rules
            if item["name"] not in LATENCY_ALERTS
            for alert in item["alerts"]
        ]

    until_empty(active)
    return rules


@pytest.fixture(scope="module")
def broken(healthy: Shop, baseline_rules: list[Any]) -> Iterator[Shop]:
    with planted(healthy.cluster, *PLANTED):
        healthy.cluster.kubectl("apply", "-f", str(MANIFESTS / "monitoring-broken.yaml"))
        healthy.kubectl("patch", "deployment/forecast", '-p={"spec":{"progressDeadlineSeconds":1}}')
        healthy.kubectl("annotate", "node/simulated-1", "simulated.pybernetes.io/fails=Broken")
        healthy.kubectl("scale", "deployment/storefront", "--replicas=3")
        wait_for(healthy.prometheus, OBJECT_ALERTS, healthy.failing_load)
        yield healthy


def test_no_alert_is_pending_or_firing_on_a_healthy_cluster(baseline_rules: list[Any]) -> None:
    assert {item["name"]: item["health"] for item in baseline_rules} == dict.fromkeys(
        alert_rules(), "ok"
    )
    assert {item["name"] for item in baseline_rules if item["state"] != "inactive"} <= set(
        LATENCY_ALERTS
    )


def test_alerts_report_only_unhealthy_objects_and_suggest_a_valid_command(broken: Shop) -> None:
    alerts: dict[str, Any] = {}

    def unsettled() -> list[Any]:
        broken.failing_load()
        firing = broken.prometheus.alerts()
        alerts.update((each["labels"]["alertname"], each["annotations"]) for each in firing)
        healthy_names = re.compile("storefront|sound|done|node-1")
        return [
            *(OBJECT_ALERTS.keys() - alerts),
            *(item for item in firing if healthy_names.search(str(item["labels"]))),
        ]

    until_empty(unsettled)
    assert "<" not in str(alerts), "a template failed, or a label is missing"
    assert alerts["JobFailed"]["summary"] == "The Job shop/migration has failed."
    commands = [re.findall("`(.*?)`", alerts[name]["description"])[0] for name in alerts]
    (why_command,) = (shlex.split(each) for each in commands if "job/migration" in each)
    data_dir_flag = f"--data-dir={broken.cluster.data_dir}"
    assert why_command == ["pybernetes", "why", data_dir_flag, "job/migration", "-n", "shop"]
    result = subprocess.run(
        [PYBERNETES, *why_command[1:]], capture_output=True, text=True, check=False
    )
    assert "migration" in result.stdout, result.stderr


SELECTED = {"namespace": shop.NAMESPACE, "node": "node-1"}


@pytest.mark.parametrize("name", dashboards())
def test_every_query_of_a_dashboard_returns_data(broken: Shop, name: str) -> None:
    dashboard = dashboards()[name]
    prometheus = broken.prometheus
    variables = [item for item in dashboard["templating"]["list"] if item["type"] == "query"]
    queries = [item for panel in dashboard["panels"] for item in panel.get("targets", ())]

    def empty() -> list[str]:
        broken.load()
        everything = {each["name"]: each["allValue"] for each in variables}
        variable_values: dict[str, str] = {}
        for each in variables:
            series, label = re.findall(r"label_values\((.*), (\w+)\)", each["query"])[0]
            values = {
                item[label] for item, _ in prometheus.query(interpolate(series, variable_values))
            }
            if not values or SELECTED.get(label, min(values)) not in values:
                return [each["query"]]
            variable_values[label] = SELECTED.get(label) or f"({'|'.join(values)})"
        return [
            expr
            for query in queries
            for expr in {interpolate(query["expr"], item) for item in (everything, variable_values)}
            if not has_data(prometheus, expr, query.get("legendFormat", ""))
        ]

    until_empty(empty)


def has_data(prometheus: Prometheus, expr: str, legend: str) -> bool:
    """Return whether a query has a series with all the labels of its legend."""
    labels = set(re.findall(r"{{(\w+)}}", legend))
    return any(labels <= series_labels.keys() for series_labels, _ in prometheus.query(expr))


def test_a_component_that_keeps_restarting_raises_an_alert(broken: Shop) -> None:
    starts = 'changes(process_start_time_seconds{job="kube-scheduler"}[10m])'
    for count in (1, 2, 3):
        broken.cluster.kill("scheduler")
        until_empty(lambda n=count: not broken.prometheus.query(f"{starts} >= {n}"))
    wait_for(broken.prometheus, RESTART_ALERTS)


def test_a_stopped_controller_and_a_lost_quorum_raise_alerts(broken: Shop) -> None:
    stopped = ("controller", "store-2", "store-3")
    alerts = CONTROLLER_ALERTS | QUORUM_ALERTS
    for name in stopped:
        broken.cluster.kill(name, signal.SIGSTOP)
    try:
        # Check only current alerts: StateMetricsMissing may have fired before the first scrape.
        firing = [
            f'ALERTS{{alertstate="firing",alertname="{n}",{item}}}' for n, item in alerts.items()
        ]
        until_empty(lambda: [each for each in firing if not broken.prometheus.query(each)])
    finally:
        for name in stopped:
            service_faults.thaw(broken.cluster.spec, name)


@pytest.mark.needs("kubectl", "prometheus")
def test_memory_pressure_a_full_store_and_a_slow_webhook_raise_alerts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "kubelet.yaml").write_text(
        "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration,"
        " evictionHard: {memory.available: 99.9%}}"
    )
    monkeypatch.setenv("PYBERNETES_NODEAGENT_CONFIG", str(tmp_path / "kubelet.yaml"))
    monkeypatch.setenv("PYBERNETES_STORE_QUOTA_BACKEND_BYTES", str(QUOTA_BYTES))
    with (
        running(LocalCluster(tmp_path / "cluster")) as cluster,
        monitored(cluster, tmp_path / "output") as prometheus,
        WebhookServer(tmp_path, allow_slowly) as server,
        ThreadPoolExecutor(40) as threads,
    ):
        cluster.kubectl("create", "namespace", shop.NAMESPACE)
        for _ in range(int(0.85 * QUOTA_BYTES / FILLER_BYTES)):
            filler = {"metadata": {"generateName": "filler-"}, "data": {"a": "x" * FILLER_BYTES}}
            assert call(cluster, CONFIGMAPS, filler) == 201
        ca = base64.b64encode(server.files.ca.read_bytes()).decode()
        hook = shop.webhook({"url": server.url, "caBundle": ca})
        hook["webhooks"][0]["rules"][0]["resources"] = ["configmaps"]
        cluster.kubectl("create", "-f", "-", stdin=json.dumps(hook))
        cluster.kubectl("create", "-f", str(MANIFESTS / "monitoring-flooder.yaml"))
        cluster.kubectl("create", "clusterrolebinding", "a", "--clusterrole=edit", "--user=flooder")
        body = {"metadata": {"generateName": "slow-", "labels": {"app": "coupons"}}}

        def load() -> None:
            list(
                threads.map(
                    lambda user: call(cluster, CONFIGMAPS, body, user), ["", "flooder"] * 20
                )
            )

        wait_for(prometheus, RESOURCE_ALERTS, load)


def allow_slowly(_path: str, review: Any) -> Any:
    time.sleep(SLOW_WEBHOOK_S)
    response = {"uid": review["request"]["uid"], "allowed": True}
    return {"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response}
