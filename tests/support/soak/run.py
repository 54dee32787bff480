"""One soak run: a new cluster, rounds of activities, and measurements after each.

Every process is killed at least once during the first third. The rest is measured without
restarts, which would hide a leak.
"""

import os
import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from dataclasses import field
from functools import partial
from itertools import cycle
from pathlib import Path

from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.dataclass import dataclass
from pybernetes.operations import faults
from tests.support import local_cluster
from tests.support.local_cluster import LocalCluster

from . import usage
from .activities import Activities
from .judge import Trend, Verdict, judge

RESTARTS_SHARE = 1 / 3
LIFETIME_S = 30
"""The lifetime of certificates and service account tokens."""
COMPACTION_S = 5


@dataclass(slots=True)
class Result:
    """The activities and measurements of a run."""

    rounds: int = 0
    durations_s: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """The duration of each successful activity, by name."""
    samples: dict[tuple[str, str], list[float]] = field(default_factory=lambda: defaultdict(list))
    """The sample series, keyed by (process or directory, measure)."""
    certificates: int = 0
    tokens: int = 0
    failure: str = ""
    """The activity that ended the run early, and why."""

    @property
    def trends(self) -> dict[tuple[str, str], Trend]:
        """The trend of each series."""
        return {key: judge(key[1], values) for key, values in self.samples.items()}

    @property
    def problems(self) -> list[str]:
        """The problems that make the run fail."""
        growing = [key for key, trend in self.trends.items() if trend.verdict is Verdict.GROWS]
        leaks = [f"{subject}: {measure} does not level off" for subject, measure in growing]
        return [self.failure, *leaks] if self.failure else leaks


class _Failed(Exception):
    """An activity failed; the run stops because later activities depend on it."""


def run(seconds: float, directory: Path, echo: Callable[[str], None]) -> Result:
    """Run the soak test in an empty directory.

    The cluster is stopped afterwards; its files are kept.
    """
    result, cluster = Result(), LocalCluster(directory / "cluster")
    activities = Activities(cluster, directory)
    settings = {
        "ENCRYPTION_PROVIDER_CONFIG": activities.encryption_file,
        "ENCRYPTION_PROVIDER_CONFIG_AUTOMATIC_RELOAD": "true",
        "SERVICE_ACCOUNT_MAX_TOKEN_EXPIRATION": f"{LIFETIME_S}s",
        "COMPACTION_INTERVAL_S": COMPACTION_S,
    }
    env = {**os.environ, **{f"PYBERNETES_APISERVER_{k}": str(v) for k, v in settings.items()}}
    command = (*cluster.up_command, f"--certificate-lifetime={LIFETIME_S}s")
    try:
        _perform(result, "up", partial(local_cluster.run, *command, env=env))
        _perform(result, "prepare", activities.prepare)
        _rounds(seconds, cluster, activities, result, echo)
        _perform(result, "restart", partial(activities.restart, "apiserver"))
    except _Failed as error:
        result.failure = str(error)
    finally:
        if (cluster.data_dir / "cluster.json").exists():
            cluster.down()
    result.certificates, result.tokens = len(activities.certificates), len(activities.tokens)
    return result


def _rounds(
    seconds: float,
    cluster: LocalCluster,
    activities: Activities,
    result: Result,
    echo: Callable[[str], None],
) -> None:
    spec, started_s = cluster.spec, time.monotonic()
    work = {
        "objects at the size limits": activities.write_large_objects,
        "Helm upgrade": activities.upgrade_release,
        "CRD version change": activities.change_crd_version,
        "encryption key rotation": activities.rotate_key,
        "token and certificate": activities.use_credentials,
    }
    targets = faults.targets(spec)
    victims, pids = cycle(targets), usage.pids(spec)

    def measure() -> None:
        crashed = [name for name, pid in usage.pids(spec).items() if pid != pids[name]]
        assert not crashed, f"restarted without being killed: {', '.join(crashed)}"
        usage.check_logs(spec)
        for key, value in usage.measure(spec).items():
            result.samples[key].append(value)

    while not result.samples or time.monotonic() - started_s < seconds:
        for name, activity in work.items():
            _perform(result, name, activity)
        result.rounds += 1
        restarts = len(result.durations_s["restart"])
        due = len(targets) - restarts
        if time.monotonic() - started_s < seconds * RESTARTS_SHARE:
            due = 1
        killed = [next(victims) for _ in range(due)]
        for name in killed:
            _perform(result, "restart", partial(activities.restart, name))
            pids = usage.pids(spec)
        if not killed:
            _perform(result, "measure", measure)
        note = f"restarted {', '.join(killed)}" if killed else "measured"
        echo(
            f"{time.monotonic() - started_s:5.0f} s of {seconds:.0f}: round {result.rounds}, {note}"
        )


def _perform(result: Result, name: str, activity: Callable[[], object]) -> None:
    started_s = time.monotonic()
    try:
        activity()
    except (AssertionError, ClusterError, OSError, subprocess.TimeoutExpired) as error:
        raise _Failed(f"{name} failed in round {result.rounds + 1}: {str(error)[:2000]}") from None
    result.durations_s[name].append(time.monotonic() - started_s)
