"""Runs `pybernetes why`: chooses the cluster and the credentials, and formats the result."""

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
from pybernetes.cluster.spec import LOOPBACK, ClusterError, ClusterSpec
from pybernetes.component.trust import TlsFiles
from pybernetes.diagnosis import evidence, lookup, report
from pybernetes.diagnosis.core.findings import ERROR, Finding, Ref, printable, reworded, to_json
from pybernetes.diagnosis.core.inquiry import abbreviate
from pybernetes.diagnosis.core.node_fit import RESIZE
from pybernetes.diagnosis.evidence import Addresses, Gap
from pybernetes.diagnosis.report import Report
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json
from pybernetes.operations.doctor import pasting
from pybernetes.operations.doctor.findings import moved_ports, of_host, with_hint
from pybernetes.rpc.scheduling.v1_pb2 import ExplainReply

from ..arguments import control_plane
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
        namespace = arguments.namespace or (connection.access.namespace if name else "")
        try:
            if arguments.to is not None:
                from .connection import Query, evaluate

                target = (arguments.to, arguments.to_namespace, arguments.port)
                return await evaluate(connection.client, spec, Query(namespace, name, *target))
            reporter = _Reporter(connection, spec, namespace, name, arguments)
            if arguments.node:
                return await reporter.pod_on(arguments.node)
            return await (reporter.objects(kind) if name else reporter.everything())
        except _UNREACHABLE as error:
            raise ClusterError(printable(await _unreachable(connection, spec, error))) from error


async def _unreachable(
    connection: Connection, spec: ClusterSpec | None, error: errors.ApiError
) -> str:
    """Return the cause of a connection failure; gRPC waits for a connection and reports only a
    timeout.
    """
    try:
        await connection.rest.request("GET", "/livez", timeout_s=evidence.TIMEOUT_S)
    except _UNREACHABLE as cause:
        return f"cannot reach the API server: {cause}"
    except errors.ApiError as cause:
        error = error if isinstance(cause, errors.Forbidden) else cause
    is_store = error.message == errors.NO_QUORUM or "[-]etcd failed" in error.message
    reason = "it cannot reach a quorum of the store" if is_store else error
    findings, gaps, _ = await _of_machines(spec)
    causes = [*(each.summary for each in findings), *(each.reason for each in gaps)]
    return " ".join(
        [f"the API server at {connection.access.url} is not available: {reason}.", *causes]
    )


async def _of_machines(spec: ClusterSpec | None) -> Report:
    """Return the control-plane machines that are out of service, if this is one of several."""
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
    if arguments.kubeconfig is None and not arguments.context:
        spec = control_plane(arguments)
        admin = Access(
            f"{spec.api_address}:{spec.api_port}", TlsFiles.of_admin(spec.pki), "default"
        )
        return await resources.enter_async_context(connection_to(admin)), spec
    is_named = arguments.name is not None or arguments.data_dir is not None
    named_cluster = control_plane(arguments) if is_named else None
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
        self._namespace = namespace
        self._name = name
        self._arguments = arguments

    async def everything(self) -> str:
        diagnosis = await report.of_cluster(self._connection, self._addresses, self._namespace)
        if self._namespace:
            return await self._output(diagnosis, f"namespace {self._namespace}")
        return await self._output(await self._with_machines(diagnosis), "the cluster")

    async def objects(self, kind: str) -> str:
        try:
            objects, gaps = await self._find(kind)
            diagnosis = await report.of_objects(self._connection, self._addresses, objects)
        except errors.ApiError as error:
            if kind in ("", "pods"):  # the scheduler's explanation works without the API server
                with suppress(errors.ApiError):
                    diagnosis = Report([], [Gap.of("API server", error)])
                    return await self._output(diagnosis, "", await self._scheduler())
            raise
        reply = None
        notes = list[str]()
        for ref, tree in objects.items():
            if ref.resource == "nodes":
                diagnosis = await self._with_machines(diagnosis, ref)
            elif ref.resource == "services" and self._spec:
                notes += moved_ports(self._spec, msgspec.convert(tree, Service))
            elif ref.resource == "pods":
                try:
                    reply = await self._scheduler()
                except errors.ApiError as error:
                    gaps.append(Gap.of("scheduler", error))
        diagnosis = diagnosis._replace(gaps=diagnosis.gaps + gaps)
        return await self._output(diagnosis, ", ".join(map(str, objects)), reply, notes)

    async def _find(self, kind: str) -> tuple[dict[Ref, Json], list[Gap]]:
        """Return at least one object. Raises ApiError, ClusterError."""
        client = self._connection.client
        name = self._name
        namespace = self._namespace
        if not kind:
            objects, gaps = await lookup.find(client, name, namespace)
            if objects:
                return objects, gaps
            text = f'"{name}" not found in namespace {namespace} or at cluster scope'
            text = printable(text + _elsewhere(await lookup.namespaces_with(client, name)))
            raise ClusterError("\n".join([text, *report.blocks(Report([], gaps))]))
        resource = (
            Pod.resource if kind == "pods" else await self._connection.resources.resolve(kind)
        )
        ref = Ref.to(resource, namespace, name)
        try:
            return {ref: await lookup.get(client, resource, name, namespace)}, []
        except errors.NotFound as error:
            where = f" in namespace {ref.namespace}" if ref.namespace else ""
            where += _elsewhere(await lookup.namespaces_with(client, name, [resource]))
            raise ClusterError(printable(f'{ref.resource} "{name}" not found{where}')) from error

    async def _with_machines(self, diagnosis: Report, node: Ref | None = None) -> Report:
        findings, gaps, _ = await _of_machines(self._spec)
        findings = [each for each in findings if node in (None, each.chain[0])]
        return Report(findings + diagnosis.findings, diagnosis.gaps + gaps, diagnosis.checked)

    async def pod_on(self, node: str) -> str:
        try:
            reply = await self._scheduler()
        except errors.ApiError as error:
            raise ClusterError(printable(f"the scheduler: {error}")) from error
        return "\n".join(
            map(printable, scheduling.format_node(node, f"{self._namespace}/{self._name}", reply))
        )

    async def _scheduler(self) -> ExplainReply:
        call = partial(scheduling.request_explanation, namespace=self._namespace, name=self._name)
        return await evidence.call_component(
            "scheduler", self._connection.access, self._addresses, call
        )

    async def _output(
        self,
        diagnosis: Report,
        subject: str,
        reply: ExplainReply | None = None,
        notes: Sequence[str] = (),
    ) -> str:
        if (spec := self._spec) and not data_dirs.is_in_docker(spec.data_dir):
            client = self._connection.client
            hinted = [await with_hint(spec, client, each) for each in diagnosis.findings]
            diagnosis = diagnosis._replace(findings=of_host(spec) + hinted)
        if spec:
            select = partial(hints.with_flag, flag=hints.flag_for(spec.data_dir))
            diagnosis = diagnosis._replace(findings=reworded(diagnosis.findings, select))
        findings = [replace(x, steps=self._pastable(x.steps)) for x in diagnosis.findings]
        diagnosis = diagnosis._replace(findings=findings)
        if self._arguments.json:
            tree: Json = {
                "findings": [to_json(each) for each in diagnosis.findings],
                "unchecked": [each._asdict() for each in diagnosis.gaps],
                "checked": diagnosis.checked,
                "notes": notes,
            }
            if reply is not None:
                tree["scheduler"] = MessageToDict(reply, always_print_fields_with_no_presence=True)
            return orjson.dumps(tree).decode()
        first = []
        if reply is not None:
            lines = scheduling.lines(f"{self._namespace}/{self._name}", reply)
            first.append("\n".join(map(printable, lines)))
        if subject and not diagnosis.findings:
            first.append(report.no_findings(diagnosis, subject))
        last = ["\n".join(printable(f"Note: {each}") for each in notes)] if notes else []
        return "\n\n".join([*first, *report.blocks(diagnosis), *last])

    def _pastable(self, steps: Sequence[str]) -> tuple[str, ...]:
        """Return the steps that apply to this cluster, with commands for the user's shell."""
        spec = self._spec
        kubectl = _kubectl(self._arguments, self._spec)
        return tuple(
            pasting.with_program(pasting.with_kubectl(each, kubectl))
            for each in steps
            if RESIZE not in each or (spec and not spec.machine)
        )


def _kubectl(arguments: argparse.Namespace, spec: ClusterSpec | None) -> list[str]:
    """Return the words that run kubectl on the cluster that was diagnosed."""
    values = {"--kubeconfig": arguments.kubeconfig, "--context": arguments.context}
    flags = [f"{flag}={value}" for flag, value in values.items() if value]
    return pasting.kubectl_for(spec) if spec and not flags else ["kubectl", *flags]


def _elsewhere(namespaces: list[str]) -> str:
    if not namespaces:
        return ""
    return f"; it exists in namespace {abbreviate(namespaces)}: add `-n {namespaces[0]}`"
