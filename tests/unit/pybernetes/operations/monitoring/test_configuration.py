import re
from pathlib import Path

import yaml

from pybernetes.contracts.metrics_targets import Target
from pybernetes.operations.monitoring import configuration
from tests.support.prometheus import alert_rules, dashboards

APISERVER = Target("apiserver", "apiserver", "https", "127.0.0.1:6443")


def generated_file(name: str, flag: str = "") -> dict:
    return yaml.safe_load(configuration.files(Path("/m"), APISERVER, 9090, flag)[name])


def test_the_token_is_never_sent_over_plain_http() -> None:
    pools = generated_file("prometheus.yml")["scrape_configs"]
    actual = [(item["relabel_configs"][0]["regex"], "authorization" in item) for item in pools]
    assert actual == [("https", True), ("http", False)]


def test_every_alert_has_a_severity_a_summary_and_a_command() -> None:
    for rule in alert_rules().values():
        assert rule["labels"]["severity"] in ("info", "warning", "critical")
        assert rule["annotations"]["summary"].endswith(".")
        assert re.search("`[a-z]+ .*`", rule["annotations"]["description"])


def test_a_data_directory_is_a_string_constant_in_the_templates_of_alerts() -> None:
    first = generated_file(configuration.ALERTS, """--data-dir='/{{ "a" }}\\1'""")["groups"][0][
        "rules"
    ][0]
    quoted = r"""`pybernetes status {{ "--data-dir='/{{ \"a\" }}\\1'" }}`"""
    assert quoted in first["annotations"]["description"]


def test_grafana_ignores_system_configuration_files() -> None:
    assert configuration.grafana_command(Path("/m")).endswith(" --config=/dev/null")


def test_dashboards_use_the_provisioned_data_source() -> None:
    (source,) = generated_file("grafana/provisioning/datasources/pybernetes.yaml")["datasources"]
    data_sources = {
        item["templating"]["list"][0]["current"]["value"] for item in dashboards().values()
    }
    assert data_sources == {source["uid"]}
