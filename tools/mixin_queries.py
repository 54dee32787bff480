"""Reports which dashboard queries of kubernetes-mixin return no data on a cluster under load.

Usage: mixin_queries.py KUBE_PROMETHEUS_CHECKOUT. Needs root, kubectl and prometheus.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from pybernetes.cluster.plan import COMPONENTS
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.testing.ports import free_port
from tests.support.local_cluster import LocalCluster

LOAD_S = 60
"""How long the load lasts. Recording rules depend on others, so they need several evaluations."""
THIRD_PARTY = re.compile(r"^(alertmanager|grafana|node|prometheus)|windows")
"""The names of the dashboards that are skipped."""
VARIABLES = {
    "cluster": "",
    "instance": ".*",
    "__rate_interval": "5m",
    "node": "node-1",
    "namespace": "default",
    "type": "deployment",
    "workload": "web",
    "volume": "data",
}
"""The values that replace Grafana's variables in the queries."""
WORKLOAD = """
{apiVersion: v1, kind: ResourceQuota, metadata: {name: quota}, spec: {hard: {
  requests.cpu: 8, requests.memory: 8Gi, limits.cpu: 8, limits.memory: 8Gi}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {
  accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {
  selector: {app: web}, ports: [{port: 80}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
      containers:
      - name: main
        image: shell:1
        command: [sh, -c, "while sleep 1; do dd if=/dev/zero of=/data/f count=8 conv=fsync; done"]
        volumeMounts: [{name: data, mountPath: /data}]
        resources: {limits: {cpu: 100m, memory: 64Mi}}
"""


def scrape_configs(spec: ClusterSpec) -> Iterator[dict[str, Any]]:
    """Yield the jobs of kube-prometheus, with the labels that its ServiceMonitors add."""
    local = {job: f"127.0.0.1:{spec.ports[name]}" for job, name in COMPONENTS.items()}
    kubelet = f"{spec.node_ip(1)}:{spec.ports['node-1']}"
    files = {"ca_file": "ca.crt", "cert_file": "admin.crt", "key_file": "admin.key"}
    for job, target, path in (
        ("apiserver", f"127.0.0.1:{spec.api_port}", "/metrics"),
        *((job, target, "/metrics") for job, target in local.items()),
        ("kube-state-metrics", local["kube-controller-manager"], "/metrics/state"),
        ("kubelet", kubelet, "/metrics"),
        ("kubelet", kubelet, "/metrics/cadvisor"),
    ):
        labels = {"metrics_path": path, "node": "node-1"} if job == "kubelet" else {}
        yield {
            "job_name": job + path,
            "scheme": "https",
            "metrics_path": path,
            "honor_labels": True,
            "tls_config": {key: str(spec.pki / file) for key, file in files.items()},
            "static_configs": [{"targets": [target], "labels": {"job": job, **labels}}],
        }


def configure(manifests: Path, spec: ClusterSpec, directory: Path) -> Path:
    """Write a configuration with the mixin's rules, all evaluated every few seconds."""
    rules = yaml.safe_load((manifests / "kubernetesControlPlane-prometheusRule.yaml").read_text())
    groups = [{"name": group["name"], "rules": group["rules"]} for group in rules["spec"]["groups"]]
    (directory / "rules.yaml").write_text(yaml.safe_dump({"groups": groups}))
    config = {
        "global": {"scrape_interval": "3s", "evaluation_interval": "5s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": list(scrape_configs(spec)),
    }
    (directory / "prometheus.yaml").write_text(yaml.safe_dump(config))
    return directory / "prometheus.yaml"


def queries(panel: dict[str, Any]) -> Iterator[str]:
    """Yield the queries of a dashboard, a row or a panel."""
    yield from (target["expr"] for target in panel.get("targets", ()) if "expr" in target)
    for child in panel.get("panels", ()):
        yield from queries(child)


def report(manifests: Path, address: str, variables: dict[str, str]) -> None:
    """Print the empty queries of each dashboard."""

    def is_empty(query: str) -> bool:
        filled = re.sub(
            r"\$(\w+)|\$\{(\w+)\}", lambda match: variables[match[1] or match[2]], query
        )
        url = f"http://{address}/api/v1/query?{urllib.parse.urlencode({'query': filled})}"
        with urllib.request.urlopen(url, timeout=30) as response:
            return not json.load(response)["data"]["result"]

    definitions = yaml.safe_load((manifests / "grafana-dashboardDefinitions.yaml").read_text())
    for config_map in definitions["items"]:
        for name, text in config_map["data"].items():
            if THIRD_PARTY.search(name):
                continue
            exprs = list(queries(json.loads(text)))
            empty = list(filter(is_empty, exprs))
            print(f"{name.removesuffix('.json')}: {len(empty)} of {len(exprs)} queries are empty")
            for query in empty:
                print(f"    {' '.join(query.split())}")


def measure(manifests: Path, cluster: LocalCluster, directory: Path) -> None:
    """Start and stop pods while Prometheus scrapes, then report."""
    cluster.kubectl("apply", "-f", "-", stdin=WORKLOAD)
    cluster.kubectl("rollout", "status", "deployment/web")
    pod = cluster.kubectl("get", "pods", "-o", "jsonpath={.items[0].metadata.name}")
    address = f"127.0.0.1:{free_port()}"
    config = configure(manifests, cluster.spec, directory)
    flags = (f"--config.file={config}", f"--web.listen-address={address}", "--log.level=warn")
    with subprocess.Popen(
        ["prometheus", *flags, f"--storage.tsdb.path={directory}/tsdb"]
    ) as process:
        try:
            until_s = time.monotonic() + LOAD_S
            while time.monotonic() < until_s:
                for replicas in (3, 1):  # the oldest pod survives the scale-down
                    cluster.kubectl("scale", "deployment/web", f"--replicas={replicas}")
                    time.sleep(3)
            report(manifests, address, {**VARIABLES, "pod": pod})
        finally:
            process.terminate()


def main(checkout: str) -> None:
    """Measure on a temporary cluster."""
    manifests = Path(checkout, "manifests")
    if not (manifests / "grafana-dashboardDefinitions.yaml").is_file():
        sys.exit(f"{checkout!r} is not a checkout of prometheus-operator/kube-prometheus")
    with tempfile.TemporaryDirectory(prefix="metrics-mixin-") as directory:
        cluster = LocalCluster(Path(directory, "cluster"))
        cluster.up()
        try:
            measure(manifests, cluster, Path(directory))
        finally:
            cluster.down(purge=True)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    main(sys.argv[1])
