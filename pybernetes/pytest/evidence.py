"""Failure artifacts: saves the objects, events and logs of a failed test's namespace.

Users publish these files from CI, so the values of Secrets are hidden in all of them.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest
import yaml

from pybernetes.cluster import fault_record, hints
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.contracts.node_faults import NodeFaults
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.redaction import HIDDEN, Redactor, hide_values
from pybernetes.machinery.resource import Json
from pybernetes.operations.inspection import status

from . import advice
from .waiting import SECRETS, events_of

if TYPE_CHECKING:
    from .namespace import Namespace
    from .pyb import Cluster, Pyb

EVENTS = "events.txt"
OMITTED = frozenset({"events", "podmetrics"})


def save(pyb: "Pyb", directory: Path, error_text: str) -> str:
    """Save the artifacts in `directory`, and return text for the test's failure report.

    `pyb` is the test's fixture. `error_text` is the failure's own message: operator reports and
    events that it already contains are not repeated. Afterwards, the namespace's `redactor`
    knows all its Secrets.
    """
    redactor = pyb._operations.redactor
    reports = _node_faults(pyb.cluster)
    outputs = {}
    for number, started in enumerate(pyb.cluster.operators, 1):
        report = started.operator.report() if started.operator.pid else ""
        if report not in error_text:
            reports.append(report)
        outputs[f"operator-{number}.log"] = started.operator.output
    reports += _exits(pyb.cluster.spec)
    try:
        namespace_files = pyb.cluster.run(_collect(namespace=pyb._operations))
        files = {name: redactor.redact(text) for name, text in outputs.items()} | namespace_files
        directory.mkdir(parents=True, exist_ok=True)
        for name, text in files.items():
            (directory / name).write_text(text)
    except (ApiError, ClusterError, OSError, ValueError) as error:
        problem = f"Cannot save diagnostics of namespace {pyb.namespace}: {error}"
        return redactor.redact("\n".join((*reports, problem)))
    lines = [redactor.redact(report) for report in reports]
    events = advice.for_test(files[EVENTS]) if pyb.cluster.is_temporary else files[EVENTS]
    if events not in error_text:
        lines += ["Events:", events]
    lines.append(f"Objects, events and logs: {directory}")
    if pyb.cluster.spec is not None:
        lines.append(f"Logs of the cluster components: {pyb.cluster.spec.logs}")
        if pyb.cluster.spec.is_loopback_only:
            lines.append("Pods run nothing here; real ones need `pybernetes up --in-docker`.")
    return "\n".join(lines)


def redact_report(pyb: "Pyb", report: pytest.TestReport) -> None:
    """Hide the values of Secrets in a failed test's traceback and captured output."""
    redactor = pyb._operations.redactor
    traceback = report.longreprtext
    redacted = redactor.redact(traceback)
    if redacted != traceback:  # as plain text it loses its colours, so it is replaced only then
        # pytest's last lines show the first line of a plain text, which should name the failure.
        errors = [line[1:].strip() for line in redacted.splitlines() if line.startswith("E  ")]
        report.longrepr = "\n\n".join((*errors[:1], redacted))
    report.sections = [(title, redactor.redact(text)) for title, text in report.sections]


def _node_faults(cluster: "Cluster") -> list[str]:
    """Return a line for each active node fault, and for those that the test has healed."""
    spec = cluster.spec
    if spec is None:
        return []
    active = [hints.for_cluster(line, spec.data_dir) for line in status.describe_faults(spec)]
    return active + cluster.nodes.describe_healed()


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
    """Return the content of each artifact without the values of Secrets, by file name."""
    client = (await namespace.cluster.access()).client
    redactor = namespace.redactor
    # The Secrets come first, so that the failure report is safe even if another request fails.
    for secret in await client.list_raw(SECRETS, namespace.name):
        redactor.add(secret)
    objects: list[Json] = []
    for entry in await client.preferred_resources():
        resource = entry.resource
        if resource.namespaced and "list" in entry.verbs and resource.plural not in OMITTED:
            for obj in await client.list_raw(resource, namespace.name):
                obj["metadata"].pop("managedFields", None)
                objects.append({"apiVersion": resource.api_version, "kind": resource.kind} | obj)
    texts = {EVENTS: await events_of(client, namespace.name)}
    spec = namespace.cluster.spec
    faults = NodeFaults() if spec is None else fault_record.read(spec)
    for node, pod, container in _containers(objects):
        if faults.is_down(node):  # the request would wait for its timeout
            texts[f"{pod}.{container}.log"] = f"Not read, because {node} is down.\n"
            continue
        try:
            texts[f"{pod}.{container}.log"] = await namespace.logs(pod, container=container)
        except ApiError as error:
            texts[f"{pod}.{container}.log"] = f"{error}\n"
    files = {name: redactor.redact(text) for name, text in texts.items()}
    # Objects are redacted before they become YAML, which would fold and escape the values.
    safe_objects = [_redact_object(obj, redactor) for obj in objects]
    return files | {"objects.yaml": yaml.safe_dump_all(safe_objects, sort_keys=False)}


def _redact_object(obj: Json, redactor: Redactor) -> Json:
    """Return an object without the values of Secrets. What identifies it stays."""
    metadata = obj["metadata"]
    if (obj["apiVersion"], obj["kind"]) == ("v1", "Secret"):
        obj = hide_values(obj)
    elif obj["kind"] == "ConfigMap" and metadata.get("labels", {}).get("owner") == "helm":
        # With HELM_DRIVER=configmap, this has a release's manifests, compressed.
        obj = obj | {"data": dict.fromkeys(obj.get("data", {}), HIDDEN)}
    redacted: Json = redactor.redact_tree(obj)
    redacted["metadata"] |= {key: metadata[key] for key in ("name", "namespace") if key in metadata}
    return redacted | {"apiVersion": obj["apiVersion"], "kind": obj["kind"]}


def _containers(objects: list[Json]) -> Iterator[tuple[str, str, str]]:
    """Yield the names of the node, pod and container, for each container of a scheduled pod."""
    for obj in objects:
        if obj["kind"] == "Pod" and obj["spec"].get("nodeName"):
            for container in (*obj["spec"].get("initContainers", ()), *obj["spec"]["containers"]):
                yield obj["spec"]["nodeName"], obj["metadata"]["name"], container["name"]
