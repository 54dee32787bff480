"""Compare the controllers with kube-controller-manager, and measure the cost of a change.

Run: .venv/bin/python tests/benchmarks/bench_controllers.py [--only job,change] [--quick]

kube-controller-manager is found on the PATH or set with --kube-controller-manager=PATH. Each run
gets a fresh Pybernetes API server and a fake node whose pods start instantly. The two alternate,
and the ratio is the Pybernetes median divided by the Kubernetes median. Both run without leader
election and without client rate limits. NAMESPACES=3000 deletes more than 300 namespaces.
"""

import argparse
import asyncio
import os
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable, Coroutine, Mapping
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import uvloop
from bench_apiserver import cpu_s
from controller_load import (
    NAMESPACE,
    BenchEnv,
    Start,
    bench_env,
    create_namespaces,
    delete_namespaces,
    fake_node,
    kube_controller_manager,
    pybernetes_controller,
    pybernetes_controller_with_many_workers,
    run_concurrently,
    running,
    settled,
    template,
)

from pybernetes.api.apps_v1 import ReplicaSet, StatefulSet
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import PersistentVolumeClaim
from pybernetes.client.kinds import Kind
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from tests.benchmarks.results import record, version
from tests.support import interpreter
from tests.support.local_cluster import memory_mib

TURNS = 3
PODS = 1_000
PARALLELISM = 50
ORDINALS = 50
CRONJOBS = 200
NAMESPACES = int(os.environ.get("NAMESPACES", "300"))
FEW = 100
MANY = 10_000
CHANGES = 500
CHANGE_TURNS = 5
IDLE_S = 10.0
SELECTOR = {"matchLabels": {"app": "bench"}}


async def create_and_wait[T: Kind](
    env: BenchEnv, kind: type[T], tree: Json, done: Callable[[T], object]
) -> tuple[float, T]:
    """Create an object; return the seconds until `done` holds, and the object at that time."""
    async with env.events(kind) as events:
        started_s = time.perf_counter()
        await env.client.create(kind, tree, NAMESPACE)
        async for event in events:
            if event.type != "BOOKMARK" and done(event.object):
                return time.perf_counter() - started_s, event.object
    raise AssertionError("the watch ended")


def job(name: str, **spec: Any) -> Json:
    pods = template(restartPolicy="Never")
    del pods["metadata"]
    return {"metadata": {"name": name}, "spec": {"template": pods, **spec}}


def is_complete(job: Job) -> bool:
    return job.status.completion_time is not None


async def run_job(env: BenchEnv, start: Start) -> tuple[float, float]:
    """Run a Job of many short pods, after a warm-up Job shows that the controller is up."""
    with running(env, start, "job-controller") as (pid, _):
        async with fake_node(env, completes=True):
            await create_and_wait(env, Job, job("first"), is_complete)
            before_s = cpu_s(pid)
            tree = job("many", completions=PODS, parallelism=PARALLELISM)
            elapsed_s, finished = await create_and_wait(
                env, Job, tree, lambda obj: obj.metadata.name == "many" and is_complete(obj)
            )
            assert finished.status.succeeded == PODS
            return elapsed_s, cpu_s(pid) - before_s


def statefulset(name: str, replicas: int) -> Json:
    spec = {"serviceName": name, "replicas": replicas, "selector": {"matchLabels": {"app": name}}}
    pods = template() | {"metadata": {"labels": {"app": name}}}
    return {"metadata": {"name": name}, "spec": {**spec, "template": pods}}


async def run_statefulset(env: BenchEnv, start: Start) -> tuple[float, float]:
    """Start the pods of an OrderedReady StatefulSet."""
    with running(env, start, "statefulset-controller") as (pid, _):
        async with fake_node(env, completes=False):
            await create_and_wait(
                env, StatefulSet, statefulset("first", 1), lambda obj: has_ready(obj, 1)
            )
            before_s = cpu_s(pid)
            elapsed_s, _ = await create_and_wait(
                env,
                StatefulSet,
                statefulset("many", ORDINALS),
                lambda obj: has_ready(obj, ORDINALS),
            )
            return elapsed_s, cpu_s(pid) - before_s


def has_ready(stateful_set: StatefulSet, count: int) -> bool:
    return stateful_set.status.ready_replicas == count


def cronjob(name: str, **spec: Any) -> Json:
    """Return a CronJob that is due every minute."""
    job_template = {"spec": job(name)["spec"]}
    return {
        "metadata": {"name": name},
        "spec": {"schedule": "* * * * *", "jobTemplate": job_template} | spec,
    }


async def run_cronjobs(env: BenchEnv, start: Start) -> tuple[float, float]:
    """Start the controller with many overdue CronJobs; time the first Job to the last."""
    names = [f"cron-{number}" for number in range(CRONJOBS)]
    await env.fill(CronJob, (cronjob(name, concurrencyPolicy="Forbid") for name in names))
    last = {"lastScheduleTime": timestamps.format(datetime.now(UTC) - timedelta(seconds=90))}
    await run_concurrently(
        env.client.patch(CronJob, name, {"status": last}, NAMESPACE, subresource="status")
        for name in names
    )
    async with env.events(Job) as events:
        with running(env, start, "cronjob-controller") as (pid, _):
            started_s = started_cpu_s = 0.0
            owner_uids = set()
            async for event in events:
                if event.type == "ADDED":
                    owner_uids.add(event.object.metadata.owner_references[0].uid)
                    if not started_s:
                        started_s = time.perf_counter()
                        started_cpu_s = cpu_s(pid)
                if len(owner_uids) == CRONJOBS:
                    return time.perf_counter() - started_s, cpu_s(pid) - started_cpu_s
    raise AssertionError("the watch ended")


async def run_namespaces(env: BenchEnv, start: Start) -> tuple[float, float]:
    """Delete many namespaces, after the deletion of one shows that the controller is up."""
    with running(env, start, "namespace-controller") as (pid, _):
        await delete_namespaces(env.client, await create_namespaces(env.client, 1))
        names = await create_namespaces(env.client, NAMESPACES)
        before_s = cpu_s(pid)
        return await delete_namespaces(env.client, names), cpu_s(pid) - before_s


def replicaset(name: str) -> Json:
    """Return a ReplicaSet with zero replicas."""
    spec = {"replicas": 0, "selector": SELECTOR, "template": template()}
    return {"metadata": {"name": name}, "spec": spec}


async def run_idle(env: BenchEnv, start: Start) -> tuple[float, float]:
    """Run all controllers on an idle cluster; return memory in MiB and CPU seconds."""
    with running(env, start, "*") as (pid, _):
        await create_and_wait(
            env, ReplicaSet, replicaset("first"), lambda obj: obj.status.observed_generation
        )
        await asyncio.sleep(IDLE_S)
        before_s = cpu_s(pid)
        await asyncio.sleep(IDLE_S)
        return memory_mib(pid), cpu_s(pid) - before_s


SCENARIOS: dict[str, tuple[str, Callable[[BenchEnv, Start], Coroutine[Any, Any, Any]]]] = {
    "job": (f"a Job of {PODS:,} pods, {PARALLELISM} at once", run_job),
    "statefulset": (f"a StatefulSet of {ORDINALS}, in order", run_statefulset),
    "cronjob": (f"the Jobs of {CRONJOBS} CronJobs that are due", run_cronjobs),
    "namespaces": (f"time to delete {NAMESPACES:,} namespaces", run_namespaces),
    "idle": ("memory of idle controllers", run_idle),
}
"""Each scenario's title and function. The function returns a measurement and CPU seconds."""


async def compare(scratch: Path, name: str, controllers: Mapping[str, Start], turns: int) -> None:
    """Run a scenario with each controller manager in turn; print the medians and their ratio."""
    title, run = SCENARIOS[name]
    results: dict[str, list[tuple[float, float]]] = {label: [] for label in controllers}
    for round_index in range(turns):
        for label, start in controllers.items():
            async with bench_env(scratch / f"{name}-{label}-{round_index}") as env:
                results[label].append(await run(env, start))
    medians = {
        label: [statistics.median(each) for each in zip(*figures, strict=True)]
        for label, figures in results.items()
    }
    unit = "MiB" if name == "idle" else "s"
    summary = ", ".join(
        f"{label} {figure:.2f} {unit} (CPU {cpu:.2f} s)" for label, (figure, cpu) in medians.items()
    )
    print(f"{title}: {summary}", flush=True)
    if len(results) > 1:
        sides = ([figure for figure, _ in each] for each in results.values())
        record(title, unit, *sides, peer=list(controllers)[-1])


IDLE: dict[str, tuple[type[Kind], Callable[[str], Json]]] = {
    "ReplicaSets": (ReplicaSet, replicaset),
    "StatefulSets": (StatefulSet, lambda name: statefulset(name, 0)),
    "Jobs": (Job, lambda name: job(name, suspend=True)),
    "CronJobs": (CronJob, lambda name: cronjob(name, suspend=True)),
    "claims": (
        PersistentVolumeClaim,
        lambda name: {
            "metadata": {"name": name},
            "spec": {
                "storageClassName": "none",
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Mi"}},
            },
        },
    ),
}
"""Objects that need no action from any controller."""


async def change(scratch: Path, kind_name: str) -> None:
    """Print the controllers' CPU time per change, with few and with many objects of a kind."""
    kind, make = IDLE[kind_name]
    async with bench_env(scratch / kind_name) as env:
        summary = []
        count = 0
        for size in (FEW, MANY):
            names = [f"idle-{number}" for number in range(count, size)]
            await env.fill(kind, map(make, names))
            count = size
            with running(env, pybernetes_controller_with_many_workers, "*") as (pid, port):
                await settled(env, port)
                costs_us = []
                for round_index in range(1 + CHANGE_TURNS):
                    before_s = cpu_s(pid)
                    await change_some(env, kind, f"turn {round_index}")
                    await settled(env, port)
                    costs_us.append((cpu_s(pid) - before_s) / CHANGES * 1e6)
                cost_us = statistics.median(costs_us[1:])  # the first turn is a warm-up
                summary.append(f"{cost_us:.0f} us beside {size:,} ({memory_mib(pid):.0f} MiB)")
    print(
        f"CPU of our controller for one change among {kind_name}: {', '.join(summary)}", flush=True
    )


async def change_some(env: BenchEnv, kind: type[Kind], text: str) -> None:
    """Annotate some objects to trigger their reconciliation."""

    def patch(number: int) -> Coroutine[Any, Any, Kind]:
        tree = {"metadata": {"annotations": {"changed": f"{text}-{number}"}}}
        return env.client.patch(kind, f"idle-{number % FEW}", tree, NAMESPACE)

    await run_concurrently(map(patch, range(CHANGES)))


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default=",".join((*SCENARIOS, "change")))
    parser.add_argument(
        "--kube-controller-manager", default=shutil.which("kube-controller-manager")
    )
    parser.add_argument("--quick", action="store_true", help="one turn")
    args = parser.parse_args()
    controllers: dict[str, Start] = {"ours": pybernetes_controller}
    if args.kube_controller_manager:
        peer = f"kube-controller-manager {version(args.kube_controller_manager)}"
        controllers[peer] = kube_controller_manager(args.kube_controller_manager)
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as scratch:
        for name in args.only.split(","):
            if name in SCENARIOS:
                turns = 1 if args.quick else TURNS
                await compare(Path(scratch), name, controllers, turns)
            else:
                for kind_name in IDLE:
                    await change(Path(scratch), kind_name)


if __name__ == "__main__":
    uvloop.run(main())
