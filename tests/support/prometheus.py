"""A real Prometheus on the output of `pybernetes monitoring`, and the queries of its dashboards."""

import json
import math
import re
import subprocess
import urllib.parse
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final

import yaml

from pybernetes.machinery.resource import Json
from pybernetes.operations.monitoring import configuration
from tests.support.http_client import fetch
from tests.support.waiting import until

from .requirements import require

INTERVAL: Final = "2s"
REQUEST_S: Final = 30.0
LATENCY_ALERTS: Final = ("APIServerSlow", "StoreSlowDisk")
"""Latency alerts, which may legitimately fire on a busy test machine."""
PACKAGE: Final = Path(configuration.__file__).parent


class Prometheus:
    """A client of the Prometheus HTTP API."""

    def __init__(self, address: str) -> None:
        self._address = address

    def get(self, path: str, **query: str) -> Any:
        """Return the `data` of a response. Raises OSError, or AssertionError for a bad query."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(query)}"
        status, text = fetch(url, timeout_s=REQUEST_S)
        if status == HTTPStatus.SERVICE_UNAVAILABLE:
            raise ConnectionError(f"Prometheus is not ready: {text}")
        assert status == HTTPStatus.OK, f"{query}: {text}"
        return json.loads(text)["data"]

    def query(self, expr: str) -> list[tuple[dict[str, str], float]]:
        """Return the labels and value of each series, without those whose value is NaN."""
        samples = self.get("query", query=expr)["result"]
        series = [(each["metric"], float(each["value"][1])) for each in samples]
        return [each for each in series if not math.isnan(each[1])]

    def alerts(self) -> list[Json]:
        """Return the pending and firing alerts, excluding latency alerts."""
        active_alerts = self.get("alerts")["alerts"]
        return [each for each in active_alerts if each["labels"]["alertname"] not in LATENCY_ALERTS]

    def targets(self) -> list[tuple[str, str, str]]:
        """Return the job, the node or else the instance, and the health or error of each target."""
        return sorted(
            (
                labels["job"],
                labels.get("node", labels["instance"]),
                target["lastError"] or target["health"],
            )
            for target in self.get("targets")["activeTargets"]
            for labels in [target["labels"]]
        )

    def wait_for_targets(self, expected: list[tuple[str, str]]) -> None:
        """Wait until exactly these jobs and instances are up; a kubelet has three targets."""
        expected_health = sorted(
            (*target, "up")
            for target in expected
            for _ in range(3 if target[0] == "kubelet" else 1)
        )
        until_empty(
            lambda: (
                [] if (health := self.targets()) == expected_health else [health, expected_health]
            )
        )


def until_empty(problems: Callable[[], Any]) -> None:
    """Wait for an empty collection. Prometheus may still be starting."""
    until(lambda: problems() or None, None, ignoring=(OSError,))


def shorten(directory: Path) -> None:
    """Shorten the intervals and the alerts' `for` durations, leaving the rest of the configuration
    unchanged.
    """
    config = directory / configuration.PROMETHEUS
    alerts = directory / configuration.ALERTS
    config.write_text(config.read_text().replace(f": {configuration.INTERVAL}", f": {INTERVAL}"))
    alerts.write_text(re.sub(r"(?m)^( +for): \w+$", rf"\1: {INTERVAL}", alerts.read_text()))


@contextmanager
def running_prometheus(
    output: str, log: Path, start: Callable[..., subprocess.Popen[Any]] | None = None
) -> Iterator[Prometheus]:
    """Run the command that `pybernetes monitoring` has printed; `start` replaces Popen."""
    require("prometheus")
    (command,) = re.findall(r"(?m)^  (prometheus .*)$", output)
    words = ("sh", "-c", f"exec {command}")
    with log.open("w") as file:
        if start is None:
            process = subprocess.Popen(words, stdout=file, stderr=file)
        else:
            process = start(*words, stdout=file, stderr=file)
    try:
        yield Prometheus(command.rpartition("=")[2])
    finally:
        process.kill()
        process.wait()


def alert_rules() -> dict[str, Json]:
    """Return the alert rules by name."""
    groups = yaml.safe_load((PACKAGE / "alerts.yaml").read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def dashboards() -> dict[str, Json]:
    """Return the dashboards by file name."""
    files = sorted((PACKAGE / "dashboards").iterdir())
    return {each.stem: json.loads(each.read_text()) for each in files}


def interpolate(expr: str, variables: dict[str, str]) -> str:
    """Replace variables as Grafana does. Raises KeyError for one that is not defined."""
    values = {"__rate_interval": "30m", "__range": "30m", **variables}
    return re.sub(r"\$([a-z_]+)", lambda found: values[found[1]], expr)
