"""Nodes that run an application with a database, and report its pods as a node agent does."""

import asyncio
from contextlib import suppress
from typing import Any

from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.core.pods.restarts import BACKOFF_INITIAL_S, BACKOFF_MAX_S
from tests.support.object_store import ObjectRef, ObjectStore
from tests.support.simulated_cluster.api import LoopClock

from .history import History, Release

NODES = 3


class Nodes:
    """`serving` has the release of each pod that works, whatever its status says."""

    def __init__(self, store: ObjectStore, history: History, tasks: asyncio.TaskGroup) -> None:
        self.releases: dict[str, Release] = {}
        """By image."""
        self.supplied: set[int] = set()
        self.outages = 0
        self.serving: dict[str, int] = {}
        self._schema = 0
        self._store = store
        self._history = history
        self._tasks = tasks
        self._pods: dict[str, asyncio.Task[None]] = {}
        self._changed = asyncio.Event()
        room = {"cpu": "2", "memory": "1Gi", "pods": "110"}
        status = {"allocatable": room, "conditions": [{"type": "Ready", "status": "True"}]}
        for number in range(NODES):
            node = {"metadata": {"name": f"node-{number}"}, "spec": {}, "status": status}
            store.put(ObjectRef("", "nodes"), node)
        store.on_commit.append(self._on_commit)

    def wake(self) -> None:
        """Tell the pods that the world has changed."""
        self._changed.set()
        self._changed = asyncio.Event()

    def stop(self) -> None:
        for task in self._pods.values():
            task.cancel()

    def _on_commit(self) -> None:
        change = self._store.history[-1]
        if change.where.resource != "pods" or not change.last["spec"].get("nodeName"):
            return
        uid = change.last["metadata"]["uid"]
        if change.new is None or "deletionTimestamp" in change.new["metadata"]:
            if (task := self._pods.pop(uid, None)) is not None:
                task.cancel()
                self.serving.pop(uid, None)
                self._tasks.create_task(self._remove(change.where, uid))
        elif uid not in self._pods:
            self._pods[uid] = self._tasks.create_task(self._run(change.where, change.new))

    async def _remove(self, ref: ObjectRef, uid: str) -> None:
        await asyncio.sleep(1)
        with suppress(errors.NotFound, errors.Conflict):
            self._store.delete(ref, {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}})

    async def _run(self, ref: ObjectRef, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        container = pod["spec"]["containers"][0]
        release = self.releases[container["image"]]
        status: Json = {"name": container["name"], "image": container["image"], "restartCount": 0}
        ready: Json = {"type": "Ready"}

        def report(is_ready: bool, **state: Any) -> None:
            if ready.get("status") != str(is_ready):
                ready.update(status=str(is_ready), lastTransitionTime=_now())
            status.update(ready=is_ready, state=state)
            new = {"phase": "Running", "conditions": [ready], "containerStatuses": [status]}
            self._store.update(ref, {"status": new}, "status")

        backoff_s = 0
        while True:
            await asyncio.sleep(0.5)
            while waiting := self._obstacle(release):
                report(False, waiting=waiting)
                await self._changed.wait()
            works = self._start(release)
            running = {"startedAt": _now()}
            report(not self._history.has_probe, running=running)
            await asyncio.sleep(1)
            if release.fault == "hangs" and self._history.has_probe:
                return
            while works and not (self.outages and self._history.outage_effect == "exits"):
                self.serving.pop(uid, None)
                self.serving.update({} if self.outages else {uid: release.number})
                report(not self.outages, running=running)
                await self._changed.wait()
            self.serving.pop(uid, None)
            status["lastState"] = {"terminated": {"exitCode": 1, "finishedAt": _now()}}
            report(False, waiting={"reason": "CrashLoopBackOff"})
            await asyncio.sleep(backoff_s)
            backoff_s = min(BACKOFF_MAX_S, backoff_s * 2 or BACKOFF_INITIAL_S)
            status["restartCount"] += 1

    def _obstacle(self, release: Release) -> Json | None:
        is_late = release.fault == "late image" and release.number not in self.supplied
        if is_late or release.fault == "no image":
            return {"reason": "ErrImagePull", "message": f"app:{release.number}: not found"}
        for source in release.template["spec"]["containers"][0]["envFrom"]:
            ((field, ref),) = source.items()
            kind = field.removesuffix("Ref").lower()
            try:
                self._store.get(ObjectRef("", f"{kind}s", "default", ref["name"]))
            except errors.NotFound:
                message = f'{kind} "{ref["name"]}" not found'
                return {"reason": "CreateContainerConfigError", "message": message}
        return None

    def _start(self, release: Release) -> bool:
        """Return whether a container gets as far as serving."""
        settings = self._store.get(ObjectRef("", "configmaps", "default", release.config_map))
        if self.outages or release.fault in ("crashes", "hangs") or "typo" in settings["data"]:
            return False
        if release.migrates:
            self._schema = max(self._schema, release.number)
        return release.number >= self._schema


def _now() -> str:
    return timestamps.format(LoopClock().now())
