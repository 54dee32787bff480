"""Compare the controllers with kube-controller-manager, and measure the cost of a change.

Run: .venv/bin/python tests/benchmarks/bench_controllers.py [--only job,change] [--quick]

kube-controller-manager is found on the PATH or set with --kube-controller-manager=PATH. Each run
gets a fresh Pybernetes API server and a fake node whose pods start instantly. The two alternate,
and the ratio is the Pybernetes median divided by the Kubernetes median. Both run without leader
election and without client rate limits.
"""

import argparse
import asyncio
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
    Place,
    Start,
    ours,
    ours_in_a_hurry,
    place,
    played_node,
    running,
    settled,
    template,
    theirs,
    together,
)

from pybernetes.api.apps_v1 import ReplicaSet, StatefulSet
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import PersistentVolumeClaim
from pybernetes.client.kinds import Kind, T
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from tests.support import interpreter
from tests.support.local_cluster import memory_mib

TURNS = 3
PODS, PARALLELISM = 1_000, 50
ORDINALS = 50
CRONJOBS = 200
FEW, MANY = 100, 10_000
CHANGES, CHANGE_TURNS = 500, 5
IDLE_S = 10.0
SELECTOR = {"matchLabels": {"app": "bench"}}


async def until(
    place: Place, kind: type[T], tree: Json, done: Callable[[T], object]
) -> tuple[float, T]:
    """Create an object; return the seconds until `done` holds, and the object at that time."""
    async with place.events(kind) as events:
        began_s = time.perf_counter()
        await place.client.create(kind, tree, NAMESPACE)
        async for event in events:
            if event.type != "BOOKMARK" and done(event.object):
                return time.perf_counter() - began_s, event.object
    raise AssertionError("the watch ended")


def job(name: str, **spec: Any) -> Json:
    pods = template(restartPolicy="Never")
    del pods["metadata"]
    return {"metadata": {"name": name}, "spec": {"template": pods, **spec}}


def is_complete(found: Job) -> bool:
    return found.status.completion_time is not None


async def run_job(place: Place, start: Start) -> tuple[float, float]:
    """Run a Job of many short pods, after a warm-up Job shows that the controller is up."""
    with running(place, start, "job-controller") as (pid, _):
        async with played_node(place, ends=True):
            await until(place, Job, job("first"), is_complete)
            before_s = cpu_s(pid)
            tree = job("many", completions=PODS, parallelism=PARALLELISM)
            took_s, found = await until(
                place, Job, tree, lambda it: it.metadata.name == "many" and is_complete(it)
            )
            assert found.status.succeeded == PODS
            return took_s, cpu_s(pid) - before_s


def ordered(name: str, replicas: int) -> Json:
    spec = {"serviceName": name, "replicas": replicas, "selector": {"matchLabels": {"app": name}}}
    pods = template() | {"metadata": {"labels": {"app": name}}}
    return {"metadata": {"name": name}, "spec": {**spec, "template": pods}}


async def run_statefulset(place: Place, start: Start) -> tuple[float, float]:
    """Start the pods of an OrderedReady StatefulSet."""
    with running(place, start, "statefulset-controller") as (pid, _):
        async with played_node(place, ends=False):
            await until(place, StatefulSet, ordered("first", 1), lambda it: has_ready(it, 1))
            before_s = cpu_s(pid)
            took_s, _ = await until(
                place, StatefulSet, ordered("many", ORDINALS), lambda it: has_ready(it, ORDINALS)
            )
            return took_s, cpu_s(pid) - before_s


def has_ready(found: StatefulSet, count: int) -> bool:
    return found.status.ready_replicas == count


def cronjob(name: str, **spec: Any) -> Json:
    """Return a CronJob that is due every minute."""
    made = {"spec": job(name)["spec"]}
    return {
        "metadata": {"name": name},
        "spec": {"schedule": "* * * * *", "jobTemplate": made} | spec,
    }


async def run_cronjobs(place: Place, start: Start) -> tuple[float, float]:
    """Start the controller with many overdue CronJobs; time the first Job to the last."""
    names = [f"cron-{number}" for number in range(CRONJOBS)]
    await place.fill(CronJob, (cronjob(name, concurrencyPolicy="Forbid") for name in names))
    last = {"lastScheduleTime": timestamps.format(datetime.now(UTC) - timedelta(seconds=90))}
    await together(
        place.client.patch(CronJob, name, {"status": last}, NAMESPACE, subresource="status")
        for name in names
    )
    async with place.events(Job) as events:
        with running(place, start, "cronjob-controller") as (pid, _):
            began_s = began_cpu_s = 0.0
            seen = set()
            async for event in events:
                if event.type == "ADDED":
                    seen.add(event.object.metadata.owner_references[0].uid)
                    if not began_s:
                        began_s, began_cpu_s = time.perf_counter(), cpu_s(pid)
                if len(seen) == CRONJOBS:
                    return time.perf_counter() - began_s, cpu_s(pid) - began_cpu_s
    raise AssertionError("the watch ended")


def replicaset(name: str) -> Json:
    """Return a ReplicaSet with zero replicas."""
    spec = {"replicas": 0, "selector": SELECTOR, "template": template()}
    return {"metadata": {"name": name}, "spec": spec}


async def run_idle(place: Place, start: Start) -> tuple[float, float]:
    """Run all controllers on an idle cluster; return memory in MiB and CPU seconds."""
    with running(place, start, "*") as (pid, _):
        await until(
            place, ReplicaSet, replicaset("first"), lambda it: it.status.observed_generation
        )
        await asyncio.sleep(IDLE_S)
        before_s = cpu_s(pid)
        await asyncio.sleep(IDLE_S)
        return memory_mib(pid), cpu_s(pid) - before_s


CONTESTS: dict[str, tuple[str, Callable[[Place, Start], Coroutine[Any, Any, Any]]]] = {
    "job": (f"a Job of {PODS:,} pods, {PARALLELISM} at once", run_job),
    "statefulset": (f"a StatefulSet of {ORDINALS}, in order", run_statefulset),
    "cronjob": (f"the Jobs of {CRONJOBS} CronJobs that are due", run_cronjobs),
    "idle": (f"all loops idle, for {IDLE_S:.0f} s", run_idle),
}
"""Each scenario's title and function. The function returns a measurement and CPU seconds."""


async def compare(scratch: Path, name: str, controllers: Mapping[str, Start], turns: int) -> None:
    """Run a scenario with each controller manager in turn; print the medians and their ratio."""
    title, run = CONTESTS[name]
    found: dict[str, list[tuple[float, float]]] = {who: [] for who in controllers}
    for turn in range(turns):
        for who, start in controllers.items():
            async with place(scratch / f"{name}-{who}-{turn}") as where:
                found[who].append(await run(where, start))
    medians = {
        who: [statistics.median(each) for each in zip(*figures, strict=True)]
        for who, figures in found.items()
    }
    unit = "MiB" if name == "idle" else "s"
    told = ", ".join(
        f"{who} {figure:.2f} {unit} (CPU {cpu:.2f} s)" for who, (figure, cpu) in medians.items()
    )
    if len(medians) > 1:
        (mine, _), (other, _) = medians.values()
        told += f"; ratio {mine / other:.2f}"
    print(f"{title}: {told}", flush=True)


IDLE: dict[str, tuple[type[Kind], Callable[[str], Json]]] = {
    "ReplicaSets": (ReplicaSet, replicaset),
    "StatefulSets": (StatefulSet, lambda name: ordered(name, 0)),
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


async def change(scratch: Path, what: str) -> None:
    """Print the controllers' CPU time per change, with few and with many objects of a kind."""
    kind, make = IDLE[what]
    async with place(scratch / what) as where:
        told, count = [], 0
        for size in (FEW, MANY):
            names = [f"idle-{number}" for number in range(count, size)]
            await where.fill(kind, map(make, names))
            count = size
            with running(where, ours_in_a_hurry, "*") as (pid, port):
                await settled(where, port)
                costs_us = []
                for turn in range(1 + CHANGE_TURNS):
                    before_s = cpu_s(pid)
                    await change_some(where, kind, f"turn {turn}")
                    await settled(where, port)
                    costs_us.append((cpu_s(pid) - before_s) / CHANGES * 1e6)
                cost_us = statistics.median(costs_us[1:])  # the first turn is a warm-up
                told.append(f"{cost_us:.0f} us beside {size:,} ({memory_mib(pid):.0f} MiB)")
    print(f"CPU of our controller for one change among {what}: {', '.join(told)}", flush=True)


async def change_some(place: Place, kind: type[Kind], text: str) -> None:
    """Annotate some objects to trigger their reconciliation."""

    def patch(number: int) -> Coroutine[Any, Any, Kind]:
        tree = {"metadata": {"annotations": {"changed": f"{text}-{number}"}}}
        return place.client.patch(kind, f"idle-{number % FEW}", tree, NAMESPACE)

    await together(map(patch, range(CHANGES)))


async def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default=",".join((*CONTESTS, "change")))
    parser.add_argument(
        "--kube-controller-manager", default=shutil.which("kube-controller-manager")
    )
    parser.add_argument("--quick", action="store_true", help="one turn")
    chosen = parser.parse_args()
    controllers: dict[str, Start] = {"ours": ours}
    if chosen.kube_controller_manager:
        controllers["Kubernetes'"] = theirs(chosen.kube_controller_manager)
    print(f"# {interpreter.machine()}")
    with tempfile.TemporaryDirectory() as scratch:
        for name in chosen.only.split(","):
            if name in CONTESTS:
                turns = 1 if chosen.quick else TURNS
                await compare(Path(scratch), name, controllers, turns)
            else:
                for what in IDLE:
                    await change(Path(scratch), what)


if __name__ == "__main__":
    uvloop.run(main())
