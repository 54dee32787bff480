"""Failure artifacts: saves the objects, events and logs of a failed test's namespace."""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.operations import status

from .waiting import events_of

if TYPE_CHECKING:
    from .namespace import Namespace
    from .pyb import Pyb

EVENTS = "events.txt"
OMITTED = frozenset({"events", "podmetrics"})


def save(pyb: "Pyb", directory: Path, error_text: str) -> str:
    """Save the artifacts in `directory`, and return text for the test's failure report.

    `pyb` is the test's fixture. `error_text` is the failure's own message: operator reports and
    events that it already contains are not repeated.
    """
    reports = []
    outputs = {}
    for number, started in enumerate(pyb.cluster.operators, 1):
        report = started.operator.report() if started.operator.pid else ""
        if report not in error_text:
            reports.append(report)
        outputs[f"operator-{number}.log"] = started.operator.output
    reports += _exits(pyb.cluster.spec)
    try:
        namespace_files = pyb.cluster.run(_collect(namespace=pyb._operations))
        files = outputs | namespace_files
        directory.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (directory / name).write_text(text)
    except (ApiError, ClusterError, OSError) as error:
        problem = f"Cannot save diagnostics of namespace {pyb.namespace}: {error}"
        return "\n".join((*reports, problem))
    lines = list(reports)
    if files[EVENTS] not in error_text:
        lines += ["Events:", files[EVENTS]]
    lines.append(f"Objects, events and logs: {directory}")
    if pyb.cluster.spec is not None:
        lines.append(f"Logs of the cluster components: {pyb.cluster.spec.logs}")
        if pyb.cluster.spec.is_loopback_only:
            lines.append("Pods run nothing here; real ones need `pybernetes up --in-docker`.")
    return "\n".join(lines)


def _exits(spec: ClusterSpec | None) -> list[str]:
    """Return a line for each supervised service that has exited, with the cause."""
    observed = None if spec is None else status.observe(spec)
    processes = observed["processes"] if observed else []
    return [
        f"Last exit of {process['name']}: {process['detail']}"
        for process in processes
        if process["detail"]
    ]


async def _collect(namespace: "Namespace[Any]") -> dict[str, str]:
    """Return the content of each artifact, by file name."""
    client = (await namespace.cluster.access()).client
    objects: list[Json] = []
    for entry in await client.preferred_resources():
        resource = entry.resource
        if resource.namespaced and "list" in entry.verbs and resource.plural not in OMITTED:
            for obj in await client.list_raw(resource, namespace.name):
                obj["metadata"].pop("managedFields", None)
                objects.append({"apiVersion": resource.api_version, "kind": resource.kind} | obj)
    files = {
        EVENTS: await events_of(client, namespace.name),
        "objects.yaml": yaml.safe_dump_all(objects, sort_keys=False),
    }
    for pod, container in _containers(objects):
        try:
            files[f"{pod}.{container}.log"] = await namespace.logs(pod, container=container)
        except ApiError as error:
            files[f"{pod}.{container}.log"] = f"{error}\n"
    return files


def _containers(objects: list[Json]) -> Iterator[tuple[str, str]]:
    """Yield the pod's and the container's name for each container of a scheduled pod."""
    for obj in objects:
        if obj["kind"] == "Pod" and obj["spec"].get("nodeName"):
            for container in (*obj["spec"].get("initContainers", ()), *obj["spec"]["containers"]):
                yield obj["metadata"]["name"], container["name"]
