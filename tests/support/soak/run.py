"""One soak run on a new cluster, while 16 pods are probed all the time. It has three parts:

1. Bursts. Each cheap activity of a misbehaving client is repeated alone, with a measurement every
   time. This finds a large leak per request within seconds, in a run of any length.
2. Planned restarts, one before each round of activities, until every process has had one.
3. Rounds without restarts, which would hide a leak, and with a measurement after each.

The activities of a round run concurrently, and leave no object behind.
"""

import os
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import field
from functools import partial
from pathlib import Path

import orjson

from pybernetes.operations.faults import service_faults
from pybernetes.primitives.dataclass import dataclass
from tests.support.local_cluster import LocalCluster
from tests.support.python_image import provide_python_image

from . import logs, manifests, requests, streams, usage
from .api import Api
from .judge import SAMPLES_MIN, Trend, Verdict, judge
from .maintenance import Maintenance, write_keys
from .pods import Pods
from .registry import FailingRegistry
from .usage import DESCRIPTORS, DISK, MEMORY

RESTARTS_SHARE = 1 / 6
"""The fraction of the run after which all outstanding planned restarts happen at once."""
ROUND_MIN_S = 20
"""Rounds start at most this often, which limits the load."""
LIFETIME_S = 120
"""The lifetime of certificates and service account tokens."""
COMPACTION_S = 5
FAILURE_CHARS = 2_000

DISCONNECTS = "disconnects"
REFUSALS = "refused requests"
ROUNDS = "rounds"
NOISE = {
    DISCONNECTS: {MEMORY: 3.0, DESCRIPTORS: 1.0},
    REFUSALS: {MEMORY: 6.0, DESCRIPTORS: 1.0},
    ROUNDS: {MEMORY: 1.0, DESCRIPTORS: 1.0, DISK: 0.02},
}
"""The increase between windows that is ignored. Bursts end before a full garbage collection."""

Activities = Mapping[str, Callable[[], object]]
Series = tuple[str, str, str]
"""The part of the run, the process or directory, and the measure."""


@dataclass(slots=True)
class Result:
    """The activities and measurements of a run."""

    durations_s: dict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """The duration of each successful activity, by name."""
    samples: dict[Series, list[float]] = field(default_factory=lambda: defaultdict(list))
    counts: dict[str, int] = field(default_factory=dict)
    failures: list[str] = field(default_factory=list)
    """Failed activities, unplanned restarts and internal errors. The first ends the run."""

    @property
    def trends(self) -> dict[Series, Trend]:
        """The trend of each series."""
        return {key: judge(values, NOISE[key[0]][key[2]]) for key, values in self.samples.items()}

    @property
    def problems(self) -> list[str]:
        """The problems that make the run fail."""
        return self.failures + [
            f"{subject}: {measure} grows during the {part}: {[round(n, 2) for n in trend.peaks]}"
            for (part, subject, measure), trend in self.trends.items()
            if trend.verdict is Verdict.GROWS
        ]


class _Failed(Exception):
    """The run stops, and its result has the reason."""


def run(
    seconds: float,
    directory: Path,
    echo: Callable[[str], None],
    runtime: str = "process",
    transport: str = "",
) -> Result:
    """Run the soak test in an empty directory, for at least one measured round.

    The cluster is stopped afterwards; its files are kept.
    """
    result = Result()
    cluster = LocalCluster(directory / "cluster", runtime=runtime, transport=transport)
    with FailingRegistry() as registry:
        try:
            _up(cluster, directory)
            with closing(Api(cluster)) as api:
                _Soak(cluster, api, registry, result, echo).run(seconds)
        except _Failed:
            echo("Stopped after a failure.")
        finally:
            if (cluster.data_dir / "cluster.json").exists():
                cluster.down()
    result.failures += logs.problems(cluster.data_dir / "logs")
    return result


def _up(cluster: LocalCluster, directory: Path) -> None:
    (kubelet := directory / "kubelet.json").write_bytes(
        orjson.dumps(manifests.KUBELET_CONFIGURATION)
    )
    settings = {
        "APISERVER_ENCRYPTION_PROVIDER_CONFIG": write_keys(directory, 1),
        "APISERVER_ENCRYPTION_PROVIDER_CONFIG_AUTOMATIC_RELOAD": "true",
        "APISERVER_SERVICE_ACCOUNT_MAX_TOKEN_EXPIRATION": f"{LIFETIME_S}s",
        "APISERVER_COMPACTION_INTERVAL_S": COMPACTION_S,
        "NODEAGENT_CONFIG": kubelet,
    }
    env = {**os.environ, **{f"PYBERNETES_{name}": str(each) for name, each in settings.items()}}
    cluster.up(f"--certificate-lifetime={LIFETIME_S}s", env=env)
    provide_python_image(cluster)


class _Soak:
    """The parts of a run. Raises _Failed."""

    def __init__(
        self,
        cluster: LocalCluster,
        api: Api,
        registry: FailingRegistry,
        result: Result,
        echo: Callable[[str], None],
    ) -> None:
        self._spec = cluster.spec
        self._api = api
        self._result = result
        self._echo = echo
        self._pids = usage.pids(self._spec)
        self._registry = registry
        self._programs = manifests.Programs(cluster.runtime, registry.add_shell())
        self._pods = Pods(api, self._programs)
        self._maintenance = Maintenance(cluster, api, cluster.data_dir.parent)
        self._clients: Activities = {
            DISCONNECTS: partial(streams.disconnect, api),
            REFUSALS: partial(requests.send_refused, api),
        }

    def run(self, seconds: float) -> None:
        started_s = time.monotonic()
        maintenance = self._maintenance
        self._perform({"start pods": self._pods.prepare})
        self._perform({"Helm install": partial(maintenance.prepare, self._programs)})
        meter = usage.Meter(self._pids)
        for name, activity in self._clients.items():
            for _ in range(SAMPLES_MIN):
                self._perform({name: activity})
                self._perform({"measure": partial(self._measure, name, meter.measure)})
        victims = service_faults.targets(self._spec)
        while victims:
            self._restart(victims.pop())
            if time.monotonic() - started_s < seconds * RESTARTS_SHARE:
                self._round()
        meter = usage.Meter(self._pids)
        rounds = 0
        while not rounds or time.monotonic() - started_s < seconds:
            next_s = min(time.monotonic() + ROUND_MIN_S, started_s + seconds)
            self._round()
            time.sleep(max(0, next_s - time.monotonic()))
            measure = partial(self._measure, ROUNDS, meter.measure, partial(usage.disk, self._spec))
            self._perform({"measure": measure})
            rounds += 1
            self._echo(f"{time.monotonic() - started_s:5.0f} s of {seconds:.0f}: round {rounds}")
        self._restart("apiserver")  # it now has only the newest encryption key

    def _round(self) -> None:
        pods = self._pods
        maintenance = self._maintenance
        self._perform(
            {
                "objects at the size limits": maintenance.write_large_objects,
                "Helm upgrade": maintenance.upgrade_release,
                "CRD version change": maintenance.change_crd_version,
                "encryption key rotation": maintenance.rotate_key,
                "token and certificate": maintenance.use_credentials,
            },
            {"Job of short pods": pods.run_job},
            {"pods with hooks": pods.run_hooks, **self._clients},
            {"CRD and namespace churn": partial(requests.churn, self._api)},
            {"failing pulls": partial(pods.pull_images, self._registry)},
        )
        self._perform({"check probes": pods.check_probes, "check Events": pods.delete_events})
        self._result.counts = {
            "successful probes": pods.probes,
            "API server certificates": len(maintenance.certificates),
            "service account tokens": len(maintenance.tokens),
        }
        if logs.problems(self._spec.data_dir / "logs"):
            raise _Failed

    def _restart(self, name: str) -> None:
        def restart() -> None:
            self._maintenance.restart(name)
            pids = usage.pids(self._spec)
            self._pids = (
                pids if name == service_faults.SUPERVISOR else {**self._pids, name: pids[name]}
            )

        self._perform({"planned restart": restart})
        self._echo(f"Restarted {name}.")

    def _measure(self, part: str, *meters: Callable[[], dict[tuple[str, str], float]]) -> None:
        for meter in meters:
            for key, value in meter().items():
                self._result.samples[part, *key].append(value)

    def _perform(self, *sequences: Activities) -> None:
        """Run sequences of activities concurrently, then check that no process has restarted."""
        with ThreadPoolExecutor(len(sequences)) as threads:
            failures = [each for each in threads.map(self._in_order, sequences) if each]
        self._api.close()
        self._result.failures += [
            f"{name} exited without being killed; see supervisor.log"
            for name, pid in usage.pids(self._spec).items()
            if pid != self._pids[name]
        ] + failures
        if self._result.failures:
            raise _Failed

    def _in_order(self, activities: Activities) -> str:
        """Run activities until one fails; return its failure."""
        for name, activity in activities.items():
            started_s = time.monotonic()
            try:
                activity()
            except AssertionError as error:
                return f"{name} failed: {str(error)[:FAILURE_CHARS]}"
            except Exception:  # the report, with the services' own errors, must still be printed
                return f"{name} failed: {traceback.format_exc()[-FAILURE_CHARS:]}"
            self._result.durations_s[name].append(time.monotonic() - started_s)
        return ""
