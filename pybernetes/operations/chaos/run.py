"""`pybernetes chaos`: injects faults into a running cluster to test its applications."""

import asyncio
import math
import time
from collections.abc import Sequence
from dataclasses import field, replace
from functools import partial

import aiohttp

from pybernetes.api.core_v1 import Namespace, Node
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster import fault_record, hints, launch, node_timeouts, run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import crashes
from pybernetes.machinery.errors import ApiError
from pybernetes.primitives.dataclass import dataclass
from pybernetes.tasks import leaves

from ..faults import service_faults
from . import interruption, load, nodes, pods, verdict
from .check import Check
from .injector import POLL_S, RECOVERY_TIMEOUT_S, SETTLE_S, Injector
from .options import CHECK_TIMEOUT_S, Options, format_flags, validate
from .report import Request, format_table
from .schedule import (
    APPLICATION_KINDS,
    DISK,
    NODE_KINDS,
    PROCESS_KINDS,
    Fault,
    Victims,
    application_schedule,
    node_durations_s,
    omissions,
    schedule,
)

CLUSTER_FAILED = 1
APPLICATION_FAILED = 3
"""Exit codes. The first is also that of bad input, and 2 is that of a usage error."""


@dataclass(frozen=True, slots=True)
class Observations:
    """The results of the probes that run beside the faults."""

    api: list[Request] = field(default_factory=list)
    http: list[Request] = field(default_factory=list)
    checks: list[Request] = field(default_factory=list)


def run(spec: ClusterSpec, options: Options) -> int:
    """Inject faults, print a report, and return the exit code. Raises ClusterError."""
    validate(options)
    for target in options.targets:
        service_faults.check_target(spec, target)
    if DISK in options.faults:
        service_faults.check_disk(spec.data_dir)
    if run_dir.supervisor_pid(spec.run) is None:
        raise ClusterError(f"{spec.data_dir}: the supervisor is dead; run `pybernetes up` first")
    with crashes.collecting(spec.run / crashes.LINK) as crash_reports:
        try:
            code = interruption.run(_run(spec, options))
        except ExceptionGroup as errors:  # a node that cannot be healed, or a closed output
            raise leaves(errors)[0] from None
        for report in crash_reports():
            print(f"\n{report}", end="")
            code = CLUSTER_FAILED
    return code


async def _run(spec: ClusterSpec, options: Options) -> int:
    """Make sure that the run can succeed, then inject the faults and report the results."""
    log = partial(print, flush=True)
    injector = Injector(spec, log, namespace=options.namespace or "default")
    check = None
    if options.check is not None:
        check = Check(options.check, options.check_timeout or CHECK_TIMEOUT_S, spec.kubeconfig)
    async with connect(spec.kubeconfig) as client, load.session() as session:
        try:
            victims = await _find_victims(spec, options, client)
        except ApiError as error:
            raise ClusterError(error.message) from error
        planned = _plan(spec, options, victims)
        await asyncio.to_thread(nodes.check, spec, [fault for fault in planned if fault.nodes])
        if options.url:
            await _check_url(session, options.url)
        if check and (error_text := (await check.run()).error):
            raise ClusterError(f"--check fails before any fault: {error_text}")
        repetition = _repetition(spec, options, victims)
        log(f"Seed {options.seed}: {len(planned)} faults. To repeat them:\n  {repetition}")
        omitted = omissions(planned, options.faults_among(APPLICATION_KINDS), victims)
        if omitted:
            log(f"This run is too short for {', '.join(omitted)}; raise --seconds to test that.")
        observed = await _inject(planned, injector, options, client, session, check)
    return _report(options, injector, observed, repetition, omitted)


async def _find_victims(spec: ClusterSpec, options: Options, client: ObjectsClient) -> Victims:
    """Raises ClusterError if the application faults would hit nothing, and ApiError."""
    if options.pods:
        await pods.Selection(client, options.namespace or "default", options.pods).choose(0)
    if not options.faults_among(NODE_KINDS):
        return Victims(pod_selector=options.pods)
    all_nodes = (await client.list(Node)).items
    candidates = nodes.candidates(
        all_nodes if options.nodes else nodes.able_to_fail(spec, all_nodes, options.faults),
        fault_record.read(spec),
        named=options.nodes,
        at_once=options.nodes_at_once,
    )
    timeouts_s = node_timeouts.timeouts_s(spec, launch.read(spec).settings)
    return Victims(
        nodes=candidates,
        nodes_at_once=options.nodes_at_once or 1,
        durations_s=options.node_seconds or node_durations_s(*timeouts_s),
        pod_selector=options.pods,
    )


def _plan(spec: ClusterSpec, options: Options, victims: Victims) -> list[Fault]:
    planned = []
    if kinds := options.faults_among(PROCESS_KINDS):
        targets = options.targets or service_faults.targets(spec)
        planned += schedule(options.seed, options.seconds, targets, kinds)
    if kinds := options.faults_among(APPLICATION_KINDS):
        planned += application_schedule(options.seed, options.seconds, kinds, victims)
    return planned


def _repetition(spec: ClusterSpec, options: Options, victims: Victims) -> str:
    """Return the command that repeats the run."""
    if victims.nodes and fault_record.read(spec):  # these nodes may be healed by then
        options = replace(options, nodes=victims.nodes)
    return f"{hints.for_cluster('pybernetes chaos', spec.data_dir)} {format_flags(options)}"


async def _check_url(session: aiohttp.ClientSession, url: str) -> None:
    try:
        async with asyncio.timeout(load.TIMEOUT_S):
            await load.fetch(session, url)
    except (OSError, aiohttp.ClientError) as error:
        raise ClusterError(
            f"--url: {url} fails before any fault: {type(error).__name__}: {error}"
        ) from error


async def _inject(
    planned: Sequence[Fault],
    injector: Injector,
    options: Options,
    client: ObjectsClient,
    session: aiohttp.ClientSession,
    check: Check | None,
) -> Observations:
    """Inject the faults while sending requests to the API server and the URL, and checking."""
    observed = Observations()
    has_recovered = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        # Each task repeats a request until it is cancelled, and adds the results to its list.
        get_namespace = partial(client.get, Namespace, "default")
        load_tasks = [tasks.create_task(load.repeat(get_namespace, observed.api))]
        if options.url:
            get_url = partial(load.fetch, session, options.url)
            load_tasks.append(tasks.create_task(load.repeat(get_url, observed.http)))
        if check:
            tasks.create_task(check.repeat(observed.checks, has_recovered, injector.log_progress))
        await injector.run(planned)
        if options.url or check:
            await asyncio.sleep(SETTLE_S)  # the damage of the last fault may show only now
        if options.url:
            await _watch_last_fault(options.limits, observed.http)
        has_recovered.set()
        for task in load_tasks:
            task.cancel()
    return observed


async def _watch_last_fault(limits: verdict.Limits, requests: Sequence[Request]) -> None:
    """Wait until a request that begins from now on has succeeded, or a limit is broken."""
    began_s = time.monotonic()
    while time.monotonic() < began_s + RECOVERY_TIMEOUT_S:
        if requests and requests[-1].started_s >= began_s and not requests[-1].error:
            return
        if any(verdict.exceeded_limits(limits, requests)):
            return
        await asyncio.sleep(POLL_S)


def _report(
    options: Options,
    injector: Injector,
    observed: Observations,
    repetition: str,
    omitted: Sequence[str],
) -> int:
    """Print the table and the verdict; return the exit code. Raises ClusterError."""
    outcomes = injector.outcomes
    columns = {"API": observed.api}
    if options.url:
        columns["HTTP"] = observed.http
    if options.check:
        columns["checks"] = observed.checks
    print("\n" + format_table(outcomes, columns))
    if outages := verdict.outages(observed.http):
        print(f"\nThe longest outage of the URL: {max(map(verdict.length_s, outages)):.2f} s.")
    breaches = verdict.breaches(options.limits, observed.http, observed.checks)
    has_unrecovered_target = any(math.isinf(outcome.recovered_s) for outcome in outcomes)
    if breaches:
        print("\nThe application did not hold.")
        for breach in breaches:
            print(verdict.format_breach(breach, outcomes, injector.started_s))
        print(f"To repeat the run:\n  {repetition}")
        return APPLICATION_FAILED
    if has_unrecovered_target:
        return CLUSTER_FAILED
    if options.url or options.check:
        _require_tested(options, injector)
        print("\nThe application held.")
        if untested := [*omitted, *(fault.description for fault in injector.skipped)]:
            print(f"Not tested: {', '.join(untested)}.")
    return 0


def _require_tested(options: Options, injector: Injector) -> None:
    """Raise ClusterError if the faults that were meant for the application never happened."""
    kinds = options.faults_among(APPLICATION_KINDS) or PROCESS_KINDS
    if not any(outcome.fault.kind in kinds for outcome in injector.outcomes):
        raise ClusterError("every fault was skipped, so the application was not tested")
