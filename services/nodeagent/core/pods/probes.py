"""When readiness, startup and liveness probes run, and the verdicts of their results. Pure.

Source: kubelet, pkg/kubelet/prober (worker.go).
"""

import math
from dataclasses import replace
from enum import Enum
from typing import Final

from pybernetes.api.core_v1 import Container, Probe
from pybernetes.primitives.dataclass import dataclass

RELIST_S: Final = 1.0
"""How long a kubelet may take to notice that a container has started. Source: the PLEG."""


class Kind(Enum):
    """The type of a probe."""

    STARTUP = "Startup"
    READINESS = "Readiness"
    LIVENESS = "Liveness"


def first_tick_s(origin_s: float, period_s: float, *, earliest_s: float) -> float:
    """Return the first of the times `origin_s`, `origin_s + period_s`, ... from `earliest_s` on."""
    periods = math.ceil((earliest_s - origin_s) / period_s)
    return origin_s + max(0, periods) * period_s


@dataclass(frozen=True, slots=True)
class Verdict:
    """The accumulated results of one probe."""

    passing: bool
    """Initially False for readiness and startup probes, True for liveness probes."""
    successes: int = 0
    failures: int = 0

    def with_result(self, probe: Probe, *, success: bool) -> Verdict:
        """Return the verdict after one more result; it changes only at a threshold.

        Kubernetes: `doProbe`.
        """
        if success:
            successes = self.successes + 1
            passing = self.passing or successes >= max(1, probe.success_threshold)
            return replace(self, passing=passing, successes=successes, failures=0)
        failures = self.failures + 1
        passing = self.passing and failures < max(1, probe.failure_threshold)
        return replace(self, passing=passing, successes=0, failures=failures)

    def has_failed(self, probe: Probe) -> bool:
        """Return whether the failureThreshold is reached, whatever the previous verdict."""
        return self.failures >= max(1, probe.failure_threshold)


def initial_verdict(kind: Kind) -> Verdict:
    """Return the verdict before any result."""
    return Verdict(passing=kind is Kind.LIVENESS)


def probes_of(container: Container) -> dict[Kind, Probe]:
    """Return a container's probes by kind."""
    probes = {
        Kind.STARTUP: container.startup_probe,
        Kind.READINESS: container.readiness_probe,
        Kind.LIVENESS: container.liveness_probe,
    }
    return {kind: probe for kind, probe in probes.items() if probe is not None}


@dataclass(frozen=True, slots=True)
class Health:
    """The probe state of one run of a container."""

    started: bool
    ready: bool
    failed: Kind | None = None
    """The liveness or startup probe that has reached its failureThreshold."""


def health(container: Container, verdicts: dict[Kind, Verdict]) -> Health:
    """Combine a running container's verdicts; an undefined probe counts as passed.

    Kubernetes: `UpdatePodStatus`.
    """
    probes = probes_of(container)

    def verdict(kind: Kind) -> Verdict:
        return verdicts.get(kind, initial_verdict(kind))

    startup = probes.get(Kind.STARTUP)
    started = startup is None or verdict(Kind.STARTUP).passing
    ready = started and (Kind.READINESS not in probes or verdict(Kind.READINESS).passing)
    failed = None
    if startup is not None and not started and verdict(Kind.STARTUP).has_failed(startup):
        failed = Kind.STARTUP
    elif started and Kind.LIVENESS in probes and not verdict(Kind.LIVENESS).passing:
        failed = Kind.LIVENESS
    return Health(started=started, ready=ready, failed=failed)
