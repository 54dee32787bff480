"""Runs a complete diagnosis, for `pybernetes why` and a failed `pyb.wait`.

The steps are:

1. A `Reader` lists the objects into a snapshot.
2. The controllers' errors and the proxy's listeners are added.
3. `Lookups.diagnose` runs the diagnostic rules. If they ask for more objects, it fetches those and
   runs the rules again.
4. Container logs are added to the findings.
"""

import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.connection import Connection
from pybernetes.component.clock import cluster_clock
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from . import evidence
from .core import diagnose, findings
from .core.findings import Finding, Ref
from .core.snapshot import BY_RESOURCE
from .evidence import Addresses, Gap
from .lookup import Lookups, with_namesakes
from .lookup import get as get_object
from .reading import Reader
from .webhooks import read_failures as read_webhook_failures

LINE_CHARS: Final = 100
NOT_COVERED: Final = (
    "This does not cover other resources, problems that have just begun, or errors inside"
    " applications."
)


class Report(NamedTuple):
    """The findings, worst first, and the resources that could not be read."""

    findings: list[Finding]
    gaps: list[Gap]
    checked: Sequence[str] = ()
    """The resources whose objects were examined."""


async def of_cluster(
    connection: Connection,
    addresses: Addresses,
    namespace: str = "",
    *,
    can_resize_nodes: bool = True,
    faults: Path | None = None,
) -> Report:
    """Diagnose one namespace, or all that the caller may read. Raises ApiError.

    Without `can_resize_nodes`, no finding advises `pybernetes up` to enlarge or add nodes. `faults`
    is the directory of the node faults, if the cluster runs on this machine.
    """
    reader = Reader(connection.client)
    access = connection.access
    if namespace:
        await reader.read_namespace(namespace)
    else:
        await reader.read_cluster(access.namespace)
    reader.require_any()  # raises if no namespaced resource could be listed
    snapshot = reader.snapshot
    snapshot.can_resize_nodes = can_resize_nodes
    if namespace and snapshot.get(Namespace, "", namespace) is None:
        with suppress(errors.Forbidden):
            await connection.client.get(Namespace, namespace)  # raises NotFound
    gaps = reader.gaps() + await evidence.read_reports(snapshot, access, addresses, namespace)
    gaps += evidence.read_faults(snapshot, faults)
    snapshot.webhook_failures = await read_webhook_failures(connection.client)
    lookups = Lookups(connection.client, snapshot)
    results = await lookups.diagnose(
        lambda: diagnose.everything(snapshot, cluster_clock().now(), namespace)
    )
    checked = reader.resources() | lookups.listed
    return await _with_evidence(connection, results, gaps + sorted(lookups.gaps), checked)


async def of_object(
    connection: Connection,
    addresses: Addresses,
    resource: Resource,
    name: str,
    namespace: str,
    *,
    faults: Path | None = None,
) -> Report:
    """Diagnose one object of any kind. Raises ApiError, also if the caller cannot get it."""
    tree = await get_object(connection.client, resource, name, namespace)
    return await of_objects(
        connection, addresses, {Ref.to(resource, namespace, name): tree}, faults=faults
    )


async def of_objects(
    connection: Connection,
    addresses: Addresses,
    objects: Mapping[Ref, Json],
    *,
    can_resize_nodes: bool = True,
    faults: Path | None = None,
) -> Report:
    """Diagnose objects of one namespace, or cluster-scoped ones. Raises ApiError."""
    reader = Reader(connection.client)
    snapshot = reader.snapshot
    snapshot.can_resize_nodes = can_resize_nodes
    for ref, tree in objects.items():  # the caller may be allowed to get them, but not to list them
        if kind := BY_RESOURCE.get(ref.resource):
            snapshot.put(msgspec.convert(tree, kind))
    # For a namespaced object, `read_around` reads its whole namespace, so one call is enough. Each
    # cluster-scoped object needs its own call.
    one_per_namespace = {ref.namespace or ref: ref for ref in objects}
    for ref in one_per_namespace.values():
        await reader.read_around(ref)
    gaps = reader.gaps() + evidence.read_faults(snapshot, faults)
    # There is at most one namespace, and `max` prefers it to the "" of cluster-scoped objects.
    namespace = max(ref.name if ref.resource == "namespaces" else ref.namespace for ref in objects)
    if namespace:
        gaps += await evidence.read_reports(snapshot, connection.access, addresses, namespace)
    snapshot.webhook_failures = await read_webhook_failures(connection.client)
    lookups = Lookups(connection.client, snapshot)
    now = cluster_clock().now()
    results = await lookups.diagnose(lambda: diagnose.explain_all(snapshot, objects, now))
    checked = diagnose.examined_resources(snapshot, objects, now)
    if any(ref.resource == "namespaces" for ref in objects):
        checked |= reader.resources()
    elif all(gap.what != "events" for gap in gaps):
        checked.add("events")
    return await _with_evidence(connection, results, gaps + sorted(lookups.gaps), checked)


async def _with_evidence(
    connection: Connection, results: list[Finding], gaps: list[Gap], checked: Collection[str]
) -> Report:
    """Build the report, adding logs, and any other namespaces that have a missing object's name."""
    results = await with_namesakes(connection.client, results)
    results, log_gaps = await evidence.with_logs(connection.rest, results)
    return Report(results, gaps + log_gaps, sorted(checked))


def no_findings(report: Report, subject: str) -> str:
    """Return the paragraph for a report without findings, which lists what was checked."""
    plurals = (resource.split(".")[0] for resource in report.checked)
    checked = ", ".join(dict.fromkeys(plurals))
    scope = textwrap.fill(findings.printable(f"Checked: {checked}."), LINE_CHARS)
    return "\n".join([findings.printable(f"No findings for {subject}."), scope, NOT_COVERED])


def blocks(report: Report) -> Iterator[str]:
    """Yield a terminal-safe paragraph for each finding, and one for the gaps."""
    yield from map(findings.format, report.findings)
    by_reason: dict[str, list[str]] = {}
    for resource, reason in report.gaps:
        by_reason.setdefault(reason, []).append(resource)
    lines = [f"Not checked: {', '.join(names)} ({reason})" for reason, names in by_reason.items()]
    if lines:
        yield "\n".join(map(findings.printable, lines))
