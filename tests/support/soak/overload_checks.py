"""The decisions of the overload phase: what saturates a cluster, and what is a failure. Pure."""

from collections import Counter, defaultdict
from collections.abc import Mapping
from dataclasses import field
from datetime import datetime
from statistics import median

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.store.storage.limits import LOG_LIMITS

from .judge import WINDOWS, Trend, Verdict, judge
from .writers import OBJECT_BYTES

GROWTH_MIN = 1.1
"""More writers count as faster if they raise the rate by this factor."""
WATCH_DELAY_MAX_S = 5.0
MEMORY_NOISE_MIB = 3.0
JUDGED_WRITES_MIN = WINDOWS * LOG_LIMITS.snapshot_bytes // OBJECT_BYTES
"""The store's memory grows from one snapshot to the next, so each window must contain one."""


def saturating_writers(rates: Mapping[int, float]) -> int:
    """Return the fewest writers that about reach the best rate, given the rate of each count."""
    best = max(rates.values())
    return min(count for count, rate in rates.items() if rate * GROWTH_MIN >= best)


@dataclass(slots=True)
class Observations:
    """What happened during the overload."""

    writers: int = 0
    writes_per_s: float = 0
    writes_s: list[float] = field(default_factory=list)
    reads_s: list[float] = field(default_factory=list)
    watch_delays_s: list[float] = field(default_factory=list)
    lease_ages_s: list[float] = field(default_factory=list)
    memory_mib: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    failures: list[str] = field(default_factory=list)
    ready_since: dict[str, str] = field(default_factory=dict)
    """The first lastTransitionTime of each node, which reveals a change between two reads."""
    holders: dict[str, tuple[str, int]] = field(default_factory=dict)
    """The first holder of each Lease, and its leaseTransitions."""

    def check_node(self, node: Json) -> None:
        """Record a failure if a node is not Ready, or has not been since the first check."""
        name = node["metadata"]["name"]
        (ready,) = (each for each in node["status"]["conditions"] if each["type"] == "Ready")
        since = self.ready_since.setdefault(name, ready["lastTransitionTime"])
        if ready["status"] != "True" or ready["lastTransitionTime"] != since:
            self.failures.append(f"node {name} became NotReady")

    def check_lease(self, lease: Json, requested_at: datetime) -> None:
        """Record a failure if a Lease has expired, or changed its holder since the first check."""
        name = lease["metadata"]["name"]
        spec = lease["spec"]
        holder = (spec.get("holderIdentity", ""), spec.get("leaseTransitions", 0))
        if holder != self.holders.setdefault(name, holder):
            self.failures.append(f"Lease {name} changed its holder")
            return
        age_s = (requested_at - datetime.fromisoformat(spec["renewTime"])).total_seconds()
        self.lease_ages_s.append(max(0, age_s))
        if age_s > spec["leaseDurationSeconds"]:
            self.failures.append(f"Lease {name} expired")

    def check_watch_delay(self, delay_s: float) -> None:
        """Record the time from a write's response to its event."""
        self.watch_delays_s.append(delay_s)
        if delay_s > WATCH_DELAY_MAX_S:
            self.failures.append(f"a watch was more than {WATCH_DELAY_MAX_S:.0f} s late")

    @property
    def trends(self) -> dict[str, Trend]:
        """The trend of each process's memory."""
        trends = {name: judge(mib, MEMORY_NOISE_MIB) for name, mib in self.memory_mib.items()}
        if len(self.writes_s) < JUDGED_WRITES_MIN:
            return {name: Trend(Verdict.TOO_SHORT, trend.peaks) for name, trend in trends.items()}
        return trends

    @property
    def problems(self) -> list[str]:
        """The problems that make the phase fail."""
        problems = [
            failure if count == 1 else f"{failure} ({count} times)"
            for failure, count in Counter(self.failures).items()
        ]
        growing = [name for name, trend in self.trends.items() if trend.verdict is Verdict.GROWS]
        return problems + [f"{name}: memory grows under overload" for name in growing]

    def report(self) -> str:
        """Return the figures and the verdict."""
        lines = [f"{self.writers:4} writers: {self.writes_per_s:5.0f} writes/s", ""]
        lines.append(f"{'':14}{'samples':>8}{'median s':>10}{'worst s':>10}")
        for name, times_s in (
            ("write", self.writes_s),
            ("read", self.reads_s),
            ("watch delay", self.watch_delays_s),
            ("Lease age", self.lease_ages_s),
        ):
            if times_s:
                lines.append(
                    f"{name:14}{len(times_s):8}{median(times_s):10.2f}{max(times_s):10.2f}"
                )
        lines += ["", f"{'memory MiB':14}{'high in each quarter':>32}  verdict"]
        for name, trend in self.trends.items():
            peaks = "".join(f"{peak:8.1f}" for peak in trend.peaks)
            lines.append(f"{name:14}{peaks:>32}  {trend.verdict}")
        passed = "Overload only slowed the writers."
        if len(self.writes_s) < JUDGED_WRITES_MIN:
            passed += f" Judging memory needs a run of {JUDGED_WRITES_MIN} writes."
        return "\n".join([*lines, "", *(self.problems or [passed])])
