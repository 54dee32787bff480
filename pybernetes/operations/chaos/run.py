"""`pybernetes chaos`: injects faults into a running cluster to test its applications."""

import asyncio
import math
from collections.abc import Sequence
from functools import partial

import aiohttp

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.connect import connect
from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component import crashes
from pybernetes.tasks import TaskGroup

from .. import faults
from . import load
from .injector import Injector
from .report import Request, format_table
from .schedule import DISK, KINDS, Fault, schedule

SECONDS_MAX = 3_600


def run(
    spec: ClusterSpec,
    seed: int,
    seconds: float,
    kinds: Sequence[str],
    targets: Sequence[str],
    url: str,
) -> int:
    """Inject faults for `seconds`, and print a report. Raises ClusterError.

    `kinds` are the kinds of fault, and `targets` the processes to hit; empty `targets` means all.
    `url`, if given, is requested throughout. Returns 0 if all processes recovered and none crashed.
    """
    if not 0 < seconds <= SECONDS_MAX:
        raise ClusterError(f"--seconds: Invalid value: {seconds}: must be in (0, {SECONDS_MAX}]")
    for kind in kinds:
        if kind not in KINDS:
            supported = ", ".join(f'"{name}"' for name in KINDS)
            raise ClusterError(
                f'--faults: Unsupported value: "{kind}": supported values: {supported}'
            )
    for target in targets:
        faults.check_target(spec, target)
    if DISK in kinds:
        faults.check_disk(spec.data_dir)
    # A running supervisor holds the lock of the cluster's run directory.
    if run_dir.locked_by(spec.run) is None:
        raise ClusterError(f"{spec.data_dir}: the supervisor is dead; run `pybernetes up` first")
    planned_faults = schedule(seed, seconds, targets or faults.targets(spec), kinds)
    with crashes.collecting(spec.run / crashes.LINK) as crash_reports:
        code = asyncio.run(_run(spec, seed, planned_faults, url))
        for report in crash_reports():
            print(f"\n{report}", end="")
            code = 1
    return code


async def _run(spec: ClusterSpec, seed: int, planned_faults: Sequence[Fault], url: str) -> int:
    """Inject the faults while sending requests to the API server and `url`; print the results.

    Return the exit code: 1 if a process never recovered.
    """
    injector = Injector(spec, partial(print, flush=True))
    api_requests: list[Request] = []
    http_requests: list[Request] = []
    async with connect(spec.kubeconfig) as client, load.session() as session:
        if url:
            await _check_url(session, url)
        print(f"Seed {seed}: {len(planned_faults)} faults. --seed {seed} repeats them.", flush=True)
        async with TaskGroup() as tasks:
            # Each task repeats a request until it is cancelled, and adds the results to its list.
            load_tasks = [
                tasks.create_task(
                    load.repeat(lambda: client.get(Namespace, "default"), api_requests)
                )
            ]
            if url:
                load_tasks.append(
                    tasks.create_task(load.repeat(lambda: load.fetch(session, url), http_requests))
                )
            await injector.run(planned_faults)
            for task in load_tasks:
                task.cancel()
    requests = {"API": api_requests, "HTTP": http_requests} if url else {"API": api_requests}
    print("\n" + format_table(injector.outcomes, requests))
    has_unrecovered_target = any(math.isinf(outcome.recovered_s) for outcome in injector.outcomes)
    return 1 if has_unrecovered_target else 0


async def _check_url(session: aiohttp.ClientSession, url: str) -> None:
    try:
        async with asyncio.timeout(load.TIMEOUT_S):
            await load.fetch(session, url)
    except (OSError, aiohttp.ClientError) as error:
        raise ClusterError(
            f"--url: {url} fails before any fault: {type(error).__name__}: {error}"
        ) from error
