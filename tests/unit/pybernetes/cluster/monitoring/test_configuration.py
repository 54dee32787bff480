import json
import re
from itertools import combinations
from pathlib import Path

import pytest
import yaml
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.cog.plugins import register_default_plugins
from grafana_foundation_sdk.models.dashboard import Dashboard

from pybernetes.cluster.monitoring import configuration
from pybernetes.machinery.metrics_targets import Target
from pybernetes.testing.prometheus import alert_rules, dashboards

APISERVER = Target("apiserver", "apiserver", "https", "127.0.0.1:6443")


def written(name: str, flag: str = "") -> dict:
    return yaml.safe_load(configuration.files(Path("/m"), APISERVER, 9090, flag)[name])


def test_the_token_is_never_sent_over_plain_http() -> None:
    pools = written("prometheus.yml")["scrape_configs"]
    found = [(it["relabel_configs"][0]["regex"], "authorization" in it) for it in pools]
    assert found == [("https", True), ("http", False)]


def test_every_alert_has_a_severity_a_summary_and_a_command() -> None:
    for rule in alert_rules().values():
        assert rule["labels"]["severity"] in ("info", "warning", "critical")
        assert rule["annotations"]["summary"].endswith(".")
        assert re.search("`[a-z]+ .*`", rule["annotations"]["description"])


def test_a_data_directory_is_a_string_constant_in_the_templates_of_alerts() -> None:
    first = written(configuration.ALERTS, """--data-dir='/{{ "a" }}\\1'""")["groups"][0]["rules"][0]
    quoted = r"""`pybernetes status {{ "--data-dir='/{{ \"a\" }}\\1'" }}`"""
    assert quoted in first["annotations"]["description"]


@pytest.mark.parametrize("name", dashboards())
def test_grafanas_models_read_a_dashboard_without_loss(name: str) -> None:
    register_default_plugins()
    dashboard = dashboards()[name]
    assert json.loads(json.dumps(Dashboard.from_json(dashboard), cls=JSONEncoder)) == dashboard


@pytest.mark.parametrize("name", dashboards())
def test_a_dashboard_uses_the_provisioned_source_and_hides_no_missing_metric(name: str) -> None:
    dashboard = dashboards()[name]
    (source,) = written("grafana/provisioning/datasources/pybernetes.yaml")["datasources"]
    assert dashboard["templating"]["list"][0]["current"]["value"] == source["uid"]
    queries = [it["expr"] for panel in dashboard["panels"] for it in panel.get("targets", ())]
    assert [each for each in queries if re.search(r"\b(or|vector|absent)\b", each)] == []


@pytest.mark.parametrize("name", dashboards())
def test_panels_do_not_overlap(name: str) -> None:
    def cells(x: int, y: int, w: int, h: int) -> set[tuple[int, int]]:
        return {(column, row) for column in range(x, x + w) for row in range(y, y + h)}

    areas = [cells(**panel["gridPos"]) for panel in dashboards()[name]["panels"]]
    assert all(first.isdisjoint(second) for first, second in combinations(areas, 2))
