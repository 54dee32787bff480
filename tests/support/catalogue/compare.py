"""Plays the catalogue on Kubernetes and on our clusters, all at the same time."""

import json
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

from pybernetes.contracts import forgiven
from tests.support.machines import docker
from tests.support.machines.sides import Ours, OursOnDocker, Reference, Side, running

from . import images
from .application import Application, Failure
from .bugs import TOPICS
from .entry import Entry
from .session import ApiError, Session
from .verdicts import DOCKER, KUBERNETES, ONE_USER, ROOT, TRACED, Outcome, Result, format_table

REQUIREMENTS = (
    "root",
    "kubelet",
    "coredns",
    "busybox",
    "setpriv",
    "newuidmap",
    "user-namespaces",
    *docker.REQUIREMENTS,
)
ENTRIES = [entry for entries in TOPICS.values() for entry in entries]
APPLICATIONS_MAX = 14
"""How many run on one cluster at a time. With more, starting pods starve its control plane."""
EVENT_DELAY_S = 10
"""How long a cluster may take to record an event."""
UNUSED_HOST_NUMBER = 250
REFUSAL_MARK = "--accept-gap"
CLIENT_POD = """
kind: Pod
metadata: {name: client}
spec:
  containers:
    - command: [client]
      resources: {requests: {cpu: 100m}}
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 2, timeoutSeconds: 30}
"""


def _create_side(cluster: str) -> Side:
    if cluster == KUBERNETES:
        return Reference({"volumeStatsAggPeriod": "5s"})  # or an eviction takes two minutes
    if cluster == DOCKER:
        return OursOnDocker()
    return Ours(
        is_rootless=cluster != ROOT,
        has_subordinate_ids=cluster != ONE_USER,
        is_traced=cluster == TRACED,
    )


def _namespace(entry: Entry, *, is_fixed: bool) -> str:
    return f"{entry.name}-{'twin' if is_fixed else 'bug'}"


class _Player:
    """Plays entries on one cluster."""

    def __init__(self, cluster: str, side: Side) -> None:
        self._cluster = cluster
        self._side = side
        self._variables = {"DISK": str(side.machine.data_dir.parent)}

    def play(self, entries: Sequence[Entry]) -> list[Result]:
        notes = self._side.pybernetes("up") if isinstance(self._side, Ours) else ""
        self._start_client()
        with ThreadPoolExecutor(APPLICATIONS_MAX) as pool:
            runs = {
                _namespace(entry, is_fixed=is_fixed): pool.submit(
                    self._try, entry, is_fixed=is_fixed
                )
                for entry in entries
                for is_fixed in (False, True)
            }
        time.sleep(EVENT_DELAY_S)
        events = self._read_events()
        outcomes = {
            namespace: replace(run.result(), events=tuple(events.get(namespace, ())))
            for namespace, run in runs.items()
        }
        return [
            Result(
                entry,
                self._cluster,
                buggy=outcomes[_namespace(entry, is_fixed=False)],
                twin=outcomes[_namespace(entry, is_fixed=True)],
                notes=notes,
            )
            for entry in entries
        ]

    def _start_client(self) -> None:
        with closing(Session(self._side.machine)) as session:
            client = Application(session, "default", {}, is_fixed=True)
            client.create(CLIENT_POD)
            client.expect_ready("client")
            pod_ip = client.get("Pod", "client")["status"]["podIP"]
        node_range = IPv4Network((pod_ip, 24), strict=False)
        self._variables["UNUSED_IP"] = str(node_range[UNUSED_HOST_NUMBER])

    def _try(self, entry: Entry, *, is_fixed: bool) -> Outcome:
        namespace = _namespace(entry, is_fixed=is_fixed)
        with closing(Session(self._side.machine)) as session:
            app = Application(session, namespace, self._variables, is_fixed=is_fixed)
            try:
                app.create_namespace()
                with closing(app):
                    app.create(entry.manifests)
                    entry.check(app)
            except Exception as error:
                if isinstance(error, Failure | ApiError) and REFUSAL_MARK in str(error):
                    return Outcome(refusal=str(error))
                if isinstance(error, Failure):
                    return Outcome(failure=str(error))
                return Outcome(error=traceback.format_exc())
        return Outcome()

    def _read_events(self) -> dict[str, list[str]]:
        """Return the events about forgiven or failed connections, by namespace."""
        events: dict[str, list[str]] = {}
        for reason in forgiven.REASONS:
            _, body = self._side.request("GET", f"/api/v1/events?fieldSelector=reason={reason}")
            for event in json.loads(body)["items"]:
                namespace = event["metadata"]["namespace"]
                events.setdefault(namespace, []).append(f"{reason}: {event['message']}")
        return events


def play(entries: Sequence[Entry], clusters: Sequence[str], directory: Path) -> list[Result]:
    """Return the result of each entry on each cluster. The logs stay in the directory."""
    sides = {cluster: _create_side(cluster) for cluster in clusters}
    with (
        running(directory, *sides.values(), images=images.archives()),
        ThreadPoolExecutor() as pool,
    ):
        runs = [pool.submit(_Player(*named_side).play, entries) for named_side in sides.items()]
        return [result for run in runs for result in run.result()]


def report_on(
    results: Sequence[Result], report: Callable[[str], object], *, is_verbose: bool = False
) -> int:
    """Report the details of each wrong verdict, and then the table; return how many are wrong."""
    for result in results:
        if is_verbose or not result.is_accepted:
            report(result.describe())
    report(format_table(results))
    return sum(not result.is_accepted for result in results)
