"""The Grafana dashboards match their generator, and docs/monitoring.md lists every alert."""

import re
import sys

import pytest

from tests.support.local_cluster import run
from tests.support.paths import ROOT
from tests.support.prometheus import alert_rules


@pytest.mark.core
def test_the_dashboards_are_up_to_date() -> None:
    run(sys.executable, ROOT / "tools" / "dashboards", "--check")


def test_the_manual_lists_every_alert_with_its_duration() -> None:
    rows = re.findall(
        r"(?m)^\| `([A-Z]\w+)` \|.*\| (\S+) \|$", (ROOT / "docs/monitoring.md").read_text()
    )
    assert rows == [(name, rule.get("for", "-")) for name, rule in alert_rules().items()]
