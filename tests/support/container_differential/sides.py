"""One side of the comparison: a cluster that runs the cases, and what their containers report."""

import json
import os
import re
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from pybernetes.contracts.gaps import Gap
from pybernetes.testing.ports import free_port
from tests.support import odd_hosts
from tests.support.data_histories.clusters import user_of
from tests.support.local_cluster import PYBERNETES, LocalCluster, attempt, run
from tests.support.unprivileged import IMITATED
from tests.support.waiting import until

from . import images
from .pods import SHARED_OBJECTS, Case, Json

Report = dict[str, str]
"""Values by keys such as `main uid` or `exec mode /tmp`. The first word names the process."""
PODS_AT_ONCE = 25
NOT_STARTED = ("StartError", "CreateContainerError", "CreateContainerConfigError")


def run_cases(
    cases: Sequence[Case], mode: str, host: str = "usual", program: Path = PYBERNETES
) -> dict[str, Report]:
    """Run cases on a new cluster; return the reports by the name of their case."""
    reports = {}
    with cluster_with_images(images.archive(cases), mode, host, program) as cluster:
        _create(cluster, SHARED_OBJECTS)
        for first in range(0, len(cases), PODS_AT_ONCE):
            batch = cases[first : first + PODS_AT_ONCE]
            _create(cluster, [obj for case in batch for obj in case.objects()])
            until(lambda: _unsettled(cluster), {})
            for pod in cluster.kubectl_json("get", "pods")["items"]:
                reports[pod["metadata"]["name"]] = _report_of(cluster, pod)
            cluster.kubectl("delete", "--raw=/api/v1/namespaces/default/pods")
    return reports


@contextmanager
def cluster_with_images(
    archive: bytes,
    mode: str,
    host: str = "usual",
    program: Path = PYBERNETES,
    extra_flags: tuple[str, ...] = (),
) -> Iterator[LocalCluster]:
    """Run a cluster of one node that has loaded an archive of images."""
    with ExitStack() as stack:
        user = user_of(mode, stack)
        (user.home / "images.tar").write_bytes(archive)
        prefix = user.prefix
        if host in odd_hosts.HOSTS:
            prefix = (*odd_hosts.prepare(host, user.home), *prefix)
        if mode == "traced":
            prefix = (*IMITATED, "--only-user-namespaces", *prefix)
        flags = ["--nodes=1", f"--api-port={free_port()}", f"--owner={os.getpid()}"]
        if mode == "traced":  # the comparison knows what such a node cannot enforce
            flags.append(f"--accept-gap={','.join(Gap)}")
        stack.callback(run, *prefix, program, "down", "--purge")
        run(*prefix, program, "up", *user.flags, *flags, *extra_flags)
        run(*prefix, program, "load", user.home / "images.tar")
        yield LocalCluster(user.home / "data", api_port=0)


def _create(cluster: LocalCluster, objects: list[Json]) -> None:
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    cluster.kubectl("create", "--validate=false", "-f-", stdin=manifest)


def _unsettled(cluster: LocalCluster) -> dict[str, Json]:
    pods = cluster.kubectl_json("get", "pods")["items"]
    return {pod["metadata"]["name"]: pod["status"] for pod in pods if not _outcome(pod)}


def _outcome(pod: Json) -> str:
    """Return how a pod's start has ended; empty if it has not."""
    init_statuses = pod["status"].get("initContainerStatuses", [])
    for status in init_statuses + pod["status"].get("containerStatuses", []):
        ((state, details),) = status["state"].items()
        if details.get("reason") in NOT_STARTED:
            return "not started"
        if state == "terminated" and details["exitCode"]:
            return "failed"
        if status["name"] == "main" and status.get("started"):
            return "running"
    return ""


def _report_of(cluster: LocalCluster, pod: Json) -> Report:
    name = pod["metadata"]["name"]
    report = {"pod outcome": _outcome(pod)}
    if report["pod outcome"] == "failed":
        report["pod log"] = cluster.kubectl("logs", name, "-c", "main")
    if report["pod outcome"] != "running":
        return report
    logs = cluster.data_dir / f"nodes/node-1/log/pods/default_{name}_{pod['metadata']['uid']}"
    until(lambda: "main end: reached" in (logs / "main/0.log").read_text())
    lines = [text for _time, _stream, _tag, text in _log_entries(logs / "main/0.log")]
    command = ("kubectl", "exec", name, "-c", "main", "--", "/bin/report", "exec")
    result = attempt(*command, env=cluster.environment)
    report["exec errors"] = result.stderr
    for line in lines + result.stdout.splitlines():
        key, _, value = line.partition(": ")
        report[key] = value
    if "initContainers" in pod["spec"]:
        report |= _describe_log(logs / "logger/0.log")
    return report


def _log_entries(path: Path) -> list[list[str]]:
    """Return the time, stream, tag and text of each entry. A text keeps its carriage returns."""
    return [line.split(" ", 3) for line in path.read_bytes().decode().split("\n")[:-1]]


def _describe_log(path: Path) -> Report:
    report = {}
    for name in ("stdout", "stderr"):
        times: list[str] = []
        for time, stream, tag, text in _log_entries(path):
            if stream == name:
                shortened = re.sub("x+", lambda letters: f"{len(letters[0])}x", text)
                report[f"log {name} {len(times)}"] = f"{tag} {shortened!r}"
                times.append(time)
        report[f"log {name} has distinct times"] = str(len(set(times)) == len(times))
    return report
