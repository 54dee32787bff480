"""Runs `pybernetes` with injected bugs, one per invariant, to validate the chaos checkers.

`python -m tests.support.chaos.planted I1,I4 up ...` patches the code before the supervisor forks
the services from it.
"""

import asyncio
import sys
from collections.abc import Callable
from importlib import import_module
from inspect import iscoroutinefunction
from itertools import count
from typing import Any

from msgspec.structs import replace

from pybernetes.cli import main as cli
from pybernetes.services.nodeagent.runtime.process.files import PodFiles

from .workload import RELEASED, STATEFULSET

Function = Callable[..., Any]
BUGS: dict[str, dict[str, Function]] = {}
"""The replacement of each `module:function` to patch, keyed by invariant."""
STATEFULSET_POD_PREFIX = f"{STATEFULSET}-"
STOP_DELAY_S = 5
"""Longer than the replacement of a deleted pod takes to start, even on a busy host."""

_calls = count()


def bug(invariant: str, *targets: str) -> Callable[[Function], Function]:
    """Register a replacement for `module:function`; its first argument is the original.

    All replacements of one invariant are injected together, as one bug.
    """

    def register(replacement: Function) -> Function:
        replacements = BUGS.setdefault(invariant, {})
        for target in targets:
            replacements[target] = replacement
        return replacement

    return register


@bug("I1", "services.apiserver.servicers.objects:ObjectsServicer.Create")
async def acknowledge_without_storing(create: Function, self: Any, request: Any, call: Any) -> Any:
    """Turn every fifth ConfigMap create of the load into a dry run."""
    if b'"write-' in request.object and next(_calls) % 5 == 0:
        request.options.dry_run = True
    return await create(self, request, call)


@bug("I2", "services.apiserver.reading.watching:Watch.take")
def drop_events(take: Function, self: Any) -> Any:
    """Watches of ConfigMaps lose the events of every third revision."""
    events = take(self)
    if self.resource.plural != "configmaps":
        return events
    return [each for each in events if not hasattr(each, "entry") or each.entry.revision % 3]


@bug("I3", "services.store.keyspace.store:Store.leader_id")
def everybody_leads(leader_id: Function, self: Any) -> Any:
    """Each member reports itself as the leader."""
    return leader_id(self) and self.header().member_id


@bug("I4", "services.store.core.mvcc:Mvcc.put")
def move_finished_pods(put: Function, self: Any, key: bytes, value: bytes, lease: int = 0) -> Any:
    """Change the `nodeName` of a succeeded pod when it is stored."""
    if b'"phase":"Succeeded"' in value:
        value = value.replace(b'"nodeName":"node-1"', b'"nodeName":"node-2"')
    return put(self, key, value, lease)


@bug("I5", "services.nodeagent.runtime.process.runtime:ProcessRuntime._start_run")
async def start_twice(start: Function, self: Any, uid: str, run: Any) -> None:
    """The node starts the containers of the StatefulSet twice."""
    await start(self, uid, run)
    if STATEFULSET_POD_PREFIX in str(run.spec()):
        pod = PodFiles(run.path.parents[2])
        path = pod.run("witness", int(run.path.name) + 1).path
        await start(self, uid, await self._engine.create(path, run.spec()))


@bug("I6", "services.apiserver.servicers.objects:ObjectsServicer.Delete")
async def delete_without_grace(delete: Function, self: Any, request: Any, call: Any) -> Any:
    """Remove a StatefulSet's pod from the API before its container has stopped."""
    if request.ref.name.startswith(STATEFULSET_POD_PREFIX):
        request.options = b'{"gracePeriodSeconds": 0}'
    return await delete(self, request, call)


@bug("I6", "services.nodeagent.pods.actions:PodActions.stop_containers")
async def stop_late(stop: Function, self: Any, pod: Any, steps: Any, ip: str) -> None:
    """Delay the stop of a StatefulSet's containers, so that a deleted pod outlives its object."""
    if pod.metadata.name.startswith(STATEFULSET_POD_PREFIX):
        await asyncio.sleep(STOP_DELAY_S)
    await stop(self, pod, steps, ip)


@bug("I7", "services.controller.core.garbage.garbage:reconcile")
def collect_nothing(_reconcile: Function, _observed: Any) -> Any:
    """The garbage collector does nothing."""
    return iter(())


@bug("I8", "services.controller.core.workloads.deployment:reconcile")
def stop_rolling_out(reconcile: Function, observed: Any) -> Any:
    """The Deployment controller ignores all changes after the first, except for I14's releases."""
    meta = observed.owner.metadata
    return iter(()) if meta.name != RELEASED and meta.generation > 2 else reconcile(observed)


@bug("I9", "services.proxy.core.endpoints:is_ready")
def ignore_readiness(_is_ready: Function, _conditions: Any) -> bool:
    """The proxy treats every endpoint as ready."""
    return True


@bug("I10", "services.store.core.mvcc:Mvcc.put")
def diverge(put: Function, self: Any, key: bytes, value: bytes, lease: int = 0) -> Any:
    """Make one store member write different bytes for the load's ConfigMaps."""
    if "--name=store-3" in sys.argv and b"/write-" in key:
        value = value.replace(b'"payload"', b'"PAYLOAD"')
    return put(self, key, value, lease)


@bug("I11", "services.controller.core.batch.job:_pending_indexes")
def repeat_an_index(pending: Function, job: Any, busy: Any, counts: Any, missing: int) -> Any:
    """Make the Job controller rerun index 0 once after it has succeeded."""
    if any(first == 0 for first, _ in counts.completed_indexes) and next(_calls) == 0:
        return iter((0,))
    return pending(job, busy, counts, missing)


@bug("I12", "services.store.core.mvcc:Mvcc.put")
def revive_pods(put: Function, self: Any, key: bytes, value: bytes, lease: int = 0) -> Any:
    """A Job's pod that has succeeded turns Failed when its finalizer is removed."""
    if b"/pods/" in key and b'"finalizers"' not in value:
        value = value.replace(b'"phase":"Succeeded"', b'"phase":"Failed"')
    return put(self, key, value, lease)


@bug("I13", "cluster.cleanup:clean", "cluster.remains:remove")
def leave_pods_running(_clean: Function, *_arguments: Any, **_keywords: Any) -> None:
    """Make `down` stop only the services and leave the pods running."""


@bug("I14", "services.controller.core.workloads.rollback:_watch_rollback")
def retry_unasked(watch: Function, observed: Any, state: Any) -> Any:
    """After every other rollback, the release is tried again although nobody has applied it."""
    step = watch(observed, state)
    last = state.last
    if state.rollbacks % 2 == 0:
        return step
    last = replace(last, generation=observed.owner.metadata.generation)
    return step._replace(state=replace(state, rejected=(), last=last))


@bug("I15", "services.proxy.core.zone:Zone.lookup")
def log_queries_on_the_loop(lookup: Function, self: Any, name: bytes) -> Any:
    """The proxy writes each DNS query to a file in the data directory, before it answers."""
    with open("logs/queries", "ab") as queries:
        queries.write(name)
    return lookup(self, name)


def plant(invariant: str) -> None:
    """Inject a bug by patching its target functions."""
    for target, replacement in BUGS[invariant].items():
        module, _, path = target.partition(":")
        *classes, name = path.split(".")
        owner: Any = import_module(f"pybernetes.{module}")
        for each in classes:
            owner = getattr(owner, each)
        setattr(owner, name, _bound(replacement, getattr(owner, name)))


def _bound(replacement: Function, original: Function) -> Function:
    async def coroutine(*arguments: Any, **keywords: Any) -> Any:
        return await replacement(original, *arguments, **keywords)

    def function(*arguments: Any, **keywords: Any) -> Any:
        return replacement(original, *arguments, **keywords)

    return coroutine if iscoroutinefunction(replacement) else function


def main() -> int:
    """Inject the bugs named by the first argument; pass the remaining arguments to `pybernetes`."""
    for invariant in sys.argv[1].split(","):
        plant(invariant)
    return cli.main(sys.argv[2:])


if __name__ == "__main__":
    sys.exit(main())
