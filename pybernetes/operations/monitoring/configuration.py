"""Generates the config files of Prometheus and Grafana, and the commands that start them."""

import json
import shlex
from importlib import resources
from pathlib import Path
from typing import Final

import yaml

from pybernetes.cluster import hints
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.contracts.metrics_targets import Target
from pybernetes.machinery.resource import Json

CA: Final = "ca.crt"
TOKEN: Final = "token"
PROMETHEUS: Final = "prometheus.yml"
ALERTS: Final = "rules/pybernetes.yml"
PROVISIONING: Final = "grafana/provisioning"
DASHBOARDS: Final = "grafana/dashboards"
INTERVAL: Final = "15s"
"""The interval of scrapes, rule evaluation and service discovery."""
GRAFANA_HOME: Final = "/usr/share/grafana"
"""The installation directory of Grafana's packages."""
HEADER: Final = (
    "# Written by `pybernetes monitoring`, which does not replace it once you edit it.\n"
)
YAML_LINE_WIDTH: Final = 200


def files(directory: Path, apiserver: Target, port: int, cluster_flag: str) -> dict[str, bytes]:
    """Return all files but the credentials, by their relative paths.

    `cluster_flag` selects the cluster in the commands that alerts suggest; it may be empty.
    """
    trees = {
        PROMETHEUS: _prometheus_config(apiserver),
        ALERTS: _alerts(cluster_flag),
        f"{PROVISIONING}/datasources/pybernetes.yaml": _datasource(port),
        f"{PROVISIONING}/dashboards/pybernetes.yaml": _dashboard_provider(directory),
    }
    contents = {
        name: (HEADER + yaml.safe_dump(tree, sort_keys=False, width=YAML_LINE_WIDTH)).encode()
        for name, tree in trees.items()
    }
    for dashboard in (resources.files(__package__) / "dashboards").iterdir():
        contents[f"{DASHBOARDS}/{dashboard.name}"] = dashboard.read_bytes()
    return contents


def _prometheus_config(apiserver: Target) -> Json:
    """Return Prometheus' config, which discovers its targets from the API server.

    Targets bring their own `job` label, so the two scrape pools differ only in credentials.
    """

    def credentials() -> Json:  # a fresh object each time, to avoid YAML anchors
        # Prometheus 2.42 does not default the type in service discovery.
        authorization = {"type": "Bearer", "credentials_file": TOKEN}
        return {"tls_config": {"ca_file": CA}, "authorization": authorization}

    def pool(name: str, scheme: str) -> Json:
        url = f"https://{apiserver.address}/metrics/targets"
        return {
            "job_name": name,
            "scheme": scheme,
            # Worker machines are not trusted. So redirects are not followed, and `honor_labels`
            # stays off, with which a worker could pose as another target.
            "follow_redirects": False,
            "http_sd_configs": [{"url": url, "refresh_interval": INTERVAL, **credentials()}],
            "relabel_configs": [
                {"source_labels": ["__scheme__"], "regex": scheme, "action": "keep"}
            ],
            # The metric `kubelet_node_name` has a label `node`, as its target does. Prometheus
            # renames the duplicate to `exported_node`.
            "metric_relabel_configs": [{"regex": "exported_node", "action": "labeldrop"}],
        }

    # Discovery also lists the API server. This static target makes the alert TargetDown fire if
    # discovery has never worked.
    labels = {"job": apiserver.job, "instance": apiserver.instance}
    static_target = {"static_configs": [{"targets": [apiserver.address], "labels": labels}]}
    return {
        "global": dict.fromkeys(
            ("scrape_interval", "scrape_timeout", "evaluation_interval"), INTERVAL
        ),
        "rule_files": ["rules/*.yml"],
        "scrape_configs": [
            pool("pybernetes", "https") | credentials() | static_target,
            pool("pybernetes-store", "http"),  # no token over plain HTTP
        ],
    }


def _alerts(cluster_flag: str) -> Json:
    tree: Json = yaml.safe_load((resources.files(__package__) / "alerts.yaml").read_text())
    # Annotations are Go templates. The flag is written as a string constant, {{ "FLAG" }}, so that
    # braces in a path are not interpreted.
    flag = "{{ " + json.dumps(cluster_flag, ensure_ascii=False) + " }}" if cluster_flag else ""
    for group in tree["groups"]:
        for rule in group["rules"]:
            text = rule["annotations"]["description"]
            rule["annotations"]["description"] = hints.with_flag(text, flag)
    return tree


def _datasource(port: int) -> Json:
    datasource = {
        "name": "Pybernetes",
        "uid": "pybernetes",
        "type": "prometheus",
        "access": "proxy",
        "url": f"http://{LOOPBACK}:{port}",
        "jsonData": {"timeInterval": INTERVAL, "httpMethod": "POST"},
    }
    return {"apiVersion": 1, "datasources": [datasource]}


def _dashboard_provider(directory: Path) -> Json:
    provider = {
        "name": "Pybernetes",
        "type": "file",
        "folder": "Pybernetes",
        "options": {"path": str(directory / DASHBOARDS)},
    }
    return {"apiVersion": 1, "providers": [provider]}


def prometheus_command(directory: Path, port: int) -> str:
    """Return the shell command that starts Prometheus."""
    return (
        f"prometheus --config.file={shlex.quote(str(directory / PROMETHEUS))}"
        f" --storage.tsdb.path={shlex.quote(str(directory / 'data'))}"
        f" --web.listen-address={LOOPBACK}:{port}"
    )


def grafana_command(directory: Path) -> str:
    """Return the shell command that starts Grafana."""
    settings = {
        "PATHS_PROVISIONING": directory / PROVISIONING,
        "PATHS_DATA": directory / "grafana/data",
        "PATHS_PLUGINS": directory / "grafana/data/plugins",
        "LOG_MODE": "console",
        "SERVER_HTTP_ADDR": LOOPBACK,
    }
    variables = (f"GF_{name}={shlex.quote(str(value))}" for name, value in settings.items())
    # The packages' wrapper passes /etc/grafana/grafana.ini, which other users cannot read.
    return f"{' '.join(variables)} grafana server --homepath={GRAFANA_HOME} --config=/dev/null"
