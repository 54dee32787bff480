"""Formats and parses --metrics-targets: the metrics endpoints of one machine's components."""

import re
from collections.abc import Iterable
from typing import Final

from pybernetes.primitives.dataclass import dataclass

JOBS: Final = (
    "apiserver",
    "etcd",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kube-state-metrics",
)
"""The Prometheus job names that kube-prometheus' dashboards select, except `kubelet`."""

_SETTING: Final = re.compile(
    r"(?P<job>[a-z-]+)/(?P<instance>[-.a-z0-9]+)"
    r"=(?P<scheme>https?)://(?P<address>[^/\s]+:\d+)(?P<path>/\S*)"
)
"""Matches one target, such as `etcd/store-1=https://127.0.0.1:2381/metrics`."""


@dataclass(frozen=True, slots=True)
class Target:
    """One metrics endpoint."""

    job: str
    instance: str
    scheme: str
    address: str
    path: str = "/metrics"

    @property
    def url(self) -> str:
        """The URL to scrape."""
        return f"{self.scheme}://{self.address}{self.path}"


def format(targets: Iterable[Target]) -> str:
    """Return the value of the flag --metrics-targets."""
    return ",".join(f"{target.job}/{target.instance}={target.url}" for target in targets)


def parse(settings: Iterable[str]) -> list[Target]:
    """Return the targets of the flag --metrics-targets. Raises ValueError."""
    targets = []
    for setting in settings:
        match = _SETTING.fullmatch(setting)
        if match is None or match["job"] not in JOBS:
            raise ValueError(
                f"--metrics-targets: Invalid value: {setting!r}: expected"
                f" JOB/INSTANCE=http[s]://HOST:PORT/PATH, with one of these jobs: {', '.join(JOBS)}"
            )
        targets.append(Target(**match.groupdict()))
    return targets
