"""Runs `pybernetes why`: chooses the cluster and the credentials, and formats the result.

The diagnosis itself is in `pybernetes.diagnosis`, and needs only the API. `spec` is None unless the
cluster runs on this machine. If it does, the result also covers the host, the components and the
other control-plane machines.

Text from the cluster must pass through `printable` before it reaches the terminal.
"""

import argparse
import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from functools import partial

import msgspec
import orjson
from google.protobuf.json_format import MessageToDict

from pybernetes.api.core_v1 import Node, Pod, Service
from pybernetes.client.connection import Connection, connection_to, open_connection
from pybernetes.client.kubeconfig import Access, KubeconfigError
from pybernetes.client.resources import UnknownResource
from pybernetes.cluster import data_dirs, hints
from pybernetes.cluster.current import is_same_cluster, local_cluster
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.trust import TlsFiles
from pybernetes.diagnosis import evidence, lookup, report
from pybernetes.diagnosis.core import node_faults
from pybernetes.diagnosis.core.findings import (
    ERROR,
    Finding,
    Ref,
    printable,
    reword_findings,
    to_json,
)
from pybernetes.diagnosis.core.inquiry import abbreviate
from pybernetes.diagnosis.evidence import Addresses, Gap
from pybernetes.diagnosis.report import Report
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.operations.doctor import findings as host_findings
from pybernetes.operations.doctor import pasting
from pybernetes.operations.inspection import status
from pybernetes.rpc.scheduling.v1_pb2 import ExplainReply

from ..arguments import running_control_plane
from . import scheduling

COMPONENTS = ("scheduler", "controller", "proxy")
_UNREACHABLE = (errors.Unavailable, errors.Timeout)


def addresses_of(spec: ClusterSpec | None) -> Addresses:
    """Return the addresses of a local cluster's components."""
    ports = spec.ports if spec else {}
    return {name: f"{LOOPBACK}:{ports[name]}" for name in COMPONENTS if name in ports}


def run(arguments: argparse.Namespace, kind: str, name: str) -> str:
    """Return the command's output. An empty `kind` or `name` matches all. Raises ClusterError."""
    try:
        return asyncio.run(_run(arguments, kind, name))
    except errors.Unauthorized as error:
        raise ClusterError(f"authentication failed: {printable(error.message)}") from error
    except (errors.ApiError, KubeconfigError, UnknownResource) as error:
        raise ClusterError(printable(str(error))) from error


async def _run(arguments: argparse.Namespace, kind: str, name: str) -> str:
    async with AsyncExitStack() as resources:
        connection, spec = await _connect(arguments, resources)
        default_namespace = connection.access.namespace if name else ""
        namespace = arguments.namespace or default_namespace
        try:
            if arguments.to is not None:
                from .connection import Query, explain

                query = Query(
                    namespace,
                    pod=name,
                    to=arguments.to,
                    to_namespace=arguments.to_namespace,
                    port=arguments.port,
                )
                return _after_faults(spec, await explain(connection.client, spec, query))
            reporter = _Reporter(connection, spec, namespace, name, arguments)
            if arguments.node:
                return _after_faults(spec, await reporter.report_pod_on_node(arguments.node))
            if name:
                return await reporter.report_objects(kind)
            return await reporter.report_cluster()
        except _UNREACHABLE as error:
            raise ClusterError(
                printable(await _explain_unreachable(connection, spec, error))
            ) from error


def _after_faults(spec: ClusterSpec | None, output: str) -> str:
    """Put the active node faults before an output that has no findings."""
    if spec is None:
        return output
    lines = [hints.for_cluster(line, spec.data_dir) for line in status.describe_faults(spec)]
    return "\n".join([*lines, output])


async def _explain_unreachable(
    connection: Connection, spec: ClusterSpec | None, error: errors.ApiError
) -> str:
    """Return why the API server did not respond.

    gRPC waits for a connection and reports only a timeout, so this asks again over HTTP.
    """
    try:
        await connection.rest.request("GET", "/livez", timeout_s=evidence.TIMEOUT_S)
    except _UNREACHABLE as cause:
        return f"cannot reach the API server: {cause}"
    except errors.ApiError as cause:
        if not isinstance(cause, errors.Forbidden):
            error = cause
    # The second text is Kubernetes' wording for a failed check of /livez.
    is_store_down = error.message == errors.NO_QUORUM or "[-]etcd failed" in error.message
    reason = "it cannot reach a quorum of the store" if is_store_down else error
    findings, gaps, _ = await _diagnose_machines(spec)
    causes = [finding.summary for finding in findings] + [gap.reason for gap in gaps]
    return " ".join(
        [f"the API server at {connection.access.url} is not available: {reason}.", *causes]
    )


async def _diagnose_machines(spec: ClusterSpec | None) -> Report:
    """Report the control-plane machines that are out of service.

    The report is empty unless this host is part of a multi-machine cluster. Only then is
    `spec.machine`, the host's name in that cluster, set.
    """
    if spec is None or not spec.machine:
        return Report([], [])
    from pybernetes.operations.machines import listing

    machines = await listing.observe(spec)
    findings = [
        Finding(
            ERROR,
            "ControlPlaneDown",
            problem,
            (Ref.to(Node.resource, "", name),),
            steps=(listing.ADVICE,),
        )
        for name, problem in listing.problems(machines).items()
    ]
    error = machines.get("machines_error")
    return Report(findings, [Gap("machines", error)] if error else [])


async def _connect(
    arguments: argparse.Namespace, resources: AsyncExitStack
) -> tuple[Connection, ClusterSpec | None]:
    """Connect with the user's kubeconfig if a flag asks for that; otherwise as the local admin."""
    if arguments.kubeconfig is None and not arguments.context:
        spec = running_control_plane(arguments)
        admin = Access(
            f"{spec.api_address}:{spec.api_port}", TlsFiles.of_admin(spec.pki), "default"
        )
        return await resources.enter_async_context(connection_to(admin)), spec
    has_cluster_flag = arguments.name is not None or arguments.data_dir is not None
    named_cluster = running_control_plane(arguments) if has_cluster_flag else None
    opening = open_connection(arguments.kubeconfig, context=arguments.context)
    connection = await resources.enter_async_context(opening)
    if named_cluster and not is_same_cluster(named_cluster, connection.access):
        raise ClusterError(f"the kubeconfig is not for the cluster in {named_cluster.data_dir}")
    return connection, named_cluster or local_cluster(connection.access)


class _Reporter:
    """Reports on one object or the cluster; each public method returns the whole output."""

    def __init__(
        self,
        connection: Connection,
        spec: ClusterSpec | None,
        namespace: str,
        name: str,
        arguments: argparse.Namespace,
    ) -> None:
        self._connection = connection
        self._spec = spec
        self._addresses = addresses_of(spec)
        self._faults = spec.faults if spec else None
        self._namespace = namespace
        self._name = name
        self._arguments = arguments
        # Whether the advice may suggest larger or more nodes. `pybernetes up` can provide them only
        # in a local cluster of a single machine.
        self._can_resize_nodes = spec is not None and not spec.machine

    async def report_cluster(self) -> str:
        diagnosis = await report.of_cluster(
            self._connection,
            self._addresses,
            self._namespace,
            can_resize_nodes=self._can_resize_nodes,
            faults=self._faults,
        )
        if self._namespace:
            return await self._format_output(diagnosis, f"namespace {self._namespace}")
        return await self._format_output(await self._with_machines(diagnosis), "the cluster")

    async def report_objects(self, kind: str) -> str:
        """Report on the named object or, if `kind` is empty, on all objects with that name."""
        try:
            objects, gaps = await self._find_objects(kind)
            diagnosis = await report.of_objects(
                self._connection,
                self._addresses,
                objects,
                can_resize_nodes=self._can_resize_nodes,
                faults=self._faults,
            )
        except errors.ApiError as error:
            if kind in ("", "pods"):  # the scheduler's explanation works without the API server
                with suppress(errors.ApiError):
                    diagnosis = Report([], [Gap.of("API server", error)])
                    return await self._format_output(
                        diagnosis, subject="", scheduler_reply=await self._ask_scheduler()
                    )
            raise
        scheduler_reply = None
        notes: list[str] = []
        for ref, tree in objects.items():
            if ref.resource == "nodes":
                diagnosis = await self._with_machines(diagnosis, ref)
            elif ref.resource == "services" and self._spec:
                # A rootless cluster cannot bind some ports; note which ones it uses instead.
                notes += host_findings.moved_ports(self._spec, msgspec.convert(tree, Service))
            elif ref.resource == "pods":
                try:
                    scheduler_reply = await self._ask_scheduler()
                except errors.ApiError as error:
                    gaps.append(Gap.of("scheduler", error))
        diagnosis = diagnosis._replace(gaps=diagnosis.gaps + gaps)
        return await self._format_output(
            diagnosis, ", ".join(map(str, objects)), scheduler_reply, notes
        )

    async def _find_objects(self, kind: str) -> tuple[dict[Ref, Json], list[Gap]]:
        """Return the objects with the name, at least one, and the kinds that were not searched.

        Raises ApiError, ClusterError.
        """
        client = self._connection.client
        name = self._name
        namespace = self._namespace
        if not kind:
            objects, gaps = await lookup.find(client, name, namespace)
            if objects:
                return objects, gaps
            text = f'"{name}" not found in namespace {namespace} or at cluster scope'
            text = printable(
                text + _other_namespace_hint(await lookup.namespaces_with(client, name))
            )
            raise ClusterError("\n".join([text, *report.blocks(Report([], gaps))]))
        resource = (
            Pod.resource if kind == "pods" else await self._connection.resources.resolve(kind)
        )
        ref = Ref.to(resource, namespace, name)
        try:
            return {ref: await lookup.get(client, resource, name, namespace)}, []
        except errors.NotFound as error:
            where = f" in namespace {ref.namespace}" if ref.namespace else ""
            where += _other_namespace_hint(await lookup.namespaces_with(client, name, [resource]))
            raise ClusterError(printable(f'{ref.resource} "{name}" not found{where}')) from error

    async def _with_machines(self, diagnosis: Report, node: Ref | None = None) -> Report:
        """Add the control-plane machines that are down: all, or only that of `node`."""
        findings, gaps, _ = await _diagnose_machines(self._spec)
        # The affected object is the machine's Node.
        if node is not None:
            findings = [finding for finding in findings if finding.chain[0] == node]
        return Report(findings + diagnosis.findings, diagnosis.gaps + gaps, diagnosis.checked)

    async def report_pod_on_node(self, node: str) -> str:
        try:
            reply = await self._ask_scheduler()
        except errors.ApiError as error:
            raise ClusterError(printable(f"the scheduler: {error}")) from error
        lines = scheduling.format_node(node, f"{self._namespace}/{self._name}", reply)
        return "\n".join(map(printable, lines))

    async def _ask_scheduler(self) -> ExplainReply:
        call = partial(scheduling.request_explanation, namespace=self._namespace, name=self._name)
        return await evidence.call_component(
            "scheduler", self._connection.access, self._addresses, call
        )

    async def _format_output(
        self,
        diagnosis: Report,
        subject: str,
        scheduler_reply: ExplainReply | None = None,
        notes: Sequence[str] = (),
    ) -> str:
        """Return the output as text or JSON.

        `subject` says what was examined, such as "the cluster", for the message that nothing was
        found. An empty subject omits that message.
        """
        diagnosis = diagnosis._replace(findings=await self._adapt_to_host(diagnosis.findings))
        if self._arguments.json:
            tree: Json = {
                "findings": [to_json(finding) for finding in diagnosis.findings],
                "unchecked": [gap._asdict() for gap in diagnosis.gaps],
                "checked": diagnosis.checked,
                "notes": notes,
            }
            if scheduler_reply is not None:
                tree["scheduler"] = MessageToDict(
                    scheduler_reply, always_print_fields_with_no_presence=True
                )
            return orjson.dumps(tree).decode()
        # Node faults come first, even before the scheduler's explanation.
        faults = [finding for finding in diagnosis.findings if _is_node_fault(finding)]
        others = [finding for finding in diagnosis.findings if not _is_node_fault(finding)]
        paragraphs = list(report.blocks(Report(faults, [])))
        if scheduler_reply is not None:
            lines = scheduling.lines(f"{self._namespace}/{self._name}", scheduler_reply)
            paragraphs.append("\n".join(map(printable, lines)))
        if subject and not diagnosis.findings:
            paragraphs.append(report.no_findings(diagnosis, subject))
        paragraphs += report.blocks(diagnosis._replace(findings=others))
        if notes:
            paragraphs.append("\n".join(printable(f"Note: {note}") for note in notes))
        return "\n\n".join(paragraphs)

    async def _adapt_to_host(self, findings: list[Finding]) -> list[Finding]:
        """Add what only this host shows, and make the commands act on the diagnosed cluster."""
        if spec := self._spec:
            if not data_dirs.is_in_docker(spec.data_dir):
                client = self._connection.client
                # Add hints for typical errors in logs, and findings for the host's firewall rules
                # and routes that block pods.
                hinted = [
                    await host_findings.with_hint(spec, client, finding) for finding in findings
                ]
                findings = host_findings.of_host(spec) + hinted
            add_cluster_flag = partial(hints.with_flag, flag=hints.flag_for(spec.data_dir))
            findings = reword_findings(findings, add_cluster_flag)
        findings = sorted(findings, key=lambda finding: not _is_node_fault(finding))
        return [replace(finding, steps=self._pastable_steps(finding.steps)) for finding in findings]

    def _pastable_steps(self, steps: Sequence[str]) -> tuple[str, ...]:
        """Return the steps with commands that work when pasted into the user's shell."""
        kubectl = _kubectl_command(self._arguments, self._spec)
        return tuple(pasting.with_program(pasting.with_kubectl(step, kubectl)) for step in steps)


def _is_node_fault(finding: Finding) -> bool:
    return finding.reason == node_faults.REASON


def _kubectl_command(arguments: argparse.Namespace, spec: ClusterSpec | None) -> list[str]:
    """Return the words that run kubectl on the cluster that was diagnosed."""
    values = {"--kubeconfig": arguments.kubeconfig, "--context": arguments.context}
    flags = [f"{flag}={value}" for flag, value in values.items() if value]
    return pasting.kubectl_for(spec) if spec and not flags else ["kubectl", *flags]


def _other_namespace_hint(namespaces: list[str]) -> str:
    if not namespaces:
        return ""
    return f"; it exists in namespace {abbreviate(namespaces)}: add `-n {namespaces[0]}`"
