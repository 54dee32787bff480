"""Plays one history on one cluster, as its user, scheduler, kubelet and node controller.

Node heartbeats are not played, so the node lifecycle controller is off on both sides.
"""

import asyncio
import itertools
import re
import time
from datetime import UTC, datetime
from typing import Any

import orjson

from . import state
from .cluster import NODE_GRACE_S, RESYNC_S, Cluster
from .steps import COST, ELSEWHERE, FINALIZER, HOME, RESOURCES, SHARED_NODE, Json, Step, path_of

QUIET_S = 0.3
BATCH_S = 1.3
"""kube-controller-manager batches events for Jobs and EndpointSlices for a second."""
NAMESPACE_DELAY_S = 6.0
JOB_BACKOFF_S = 10.0
"""The wait after a Job's first failed pod; it doubles with each further one."""
INDEX_FAILURES = "batch.kubernetes.io/job-index-failure-count"
POKED = ("Deployment", "ReplicaSet", "StatefulSet", "DaemonSet", "Job", "PodDisruptionBudget")
RESYNCED = ("PersistentVolumeClaim", "PersistentVolume", "ResourceQuota", "HorizontalPodAutoscaler")
IDLE: dict[str, Json] = {"Pod": {"nodeName": None}, "ReplicaSet": {"replicas": 0}}
"""Keeps a copy from starting, which would race with its deletion by the garbage collector."""
MISSING_UID = "00000000-0000-4000-8000-000000000000"
UNREACHABLE = "node.kubernetes.io/unreachable"

_addresses = (f"10.{n >> 16}.{n >> 8 & 255}.{n & 255}" for n in itertools.count(200 << 16))


class Player:
    def __init__(self, cluster: Cluster, prefix: str) -> None:
        self._cluster = cluster
        self.paused = cluster.paused
        self._prefix = prefix
        self._objects: dict[str, Json] = {}
        self._settled: list[Json] = []
        self._uids: dict[str, str] = {}
        self._images: dict[str, str] = {}
        self._changed_pods: asyncio.Queue[Json] = asyncio.Queue()
        self._is_holding = False
        self._lost: set[str] = set()
        self._busy_until_s = 0.0
        """When the last timer that a controller may have started runs out."""
        self._is_acting = False
        self.pods_seen: set[str] = set()

    @property
    def is_settled(self) -> bool:
        is_idle = self._changed_pods.empty() and not self._is_acting
        is_quiet = is_idle and self._cluster.caught_up_s > self._busy_until_s
        return is_quiet and not any(map(self._awaits_pod_gc, self._all("Pod")))

    @property
    def is_slow(self) -> bool:
        """Whether kube-controller-manager may be in a namespace's long backoff, or its hundred
        requests.
        """
        return any("deletionTimestamp" in each["metadata"] for each in self._all("Namespace"))

    def expect_events(self, within_s: float) -> None:
        self._busy_until_s = max(self._busy_until_s, time.monotonic() + within_s)

    def snapshot(self) -> state.State:
        """Return the comparable state; steps pick their objects from it."""
        described = state.describe(self._objects, self._prefix, self._images)
        uids = sorted(described, key=lambda uid: state.canonical(described[uid]))
        self._settled = [self._objects[uid] for uid in uids]
        return state.state_of(described.values())

    async def run_nodes(self) -> None:
        """Schedule, start and stop pods until cancelled."""
        self._cluster.handlers[self._prefix] = self._changed
        try:
            while True:
                pod = await self._changed_pods.get()
                if self._objects.get(pod["metadata"]["uid"]) is pod:
                    self._is_acting = True
                    await self._sync_pod(pod)
                    self._is_acting = False
        finally:
            del self._cluster.handlers[self._prefix]

    async def play(self, step: Step) -> int:
        """Take a step; return the HTTP status of its request, or 0 if it has none."""
        self.expect_events(self._delay_s())
        body = self._resolve(step.body)
        name = self._resolve(step.name)
        namespace = self._resolve(step.namespace)
        if isinstance(name, int):
            choices = [each["metadata"] for each in self._settled if each["kind"] == step.kind]
            if not choices:
                return 0
            picked = choices[name % len(choices)]
            name = picked["name"]
            namespace = picked.get("namespace", "")
        match step.verb:
            case "create":
                return await self._create(step, namespace, name, body)
            case "hold" | "lose" | "release":
                await self._change_all(step.verb, name, body)
                return 0
        status = await self._change(step.verb, path_of(step.kind, namespace, name), name, body)
        return 200 if status < 300 else status

    async def poke(self) -> None:
        """Make the controllers retry now, as they would after their backoff or a resync."""
        change = {"metadata": {"labels": {state.POKE: str(time.time_ns())}}}
        for obj in self._all(*POKED, "Service"):
            await self._cluster.request("PATCH", _path(obj), change)

    async def _create(self, step: Step, namespace: str, name: str, body: Json) -> int:
        metadata = {"name": name, **body.get("metadata", {})}
        obj = {
            **body,
            "apiVersion": RESOURCES[step.kind][0],
            "kind": step.kind,
            "metadata": metadata,
        }
        status, created = await self._cluster.request("POST", path_of(step.kind, namespace), obj)
        if status == 201:
            self._uids[f"{step.kind}/{name}"] = created["metadata"]["uid"]
        return status

    async def _change(self, verb: str, path: str, name: str, body: Any) -> int:
        if verb == "evict":
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
            return (await self._cluster.request("POST", f"{path}/eviction", eviction))[0]
        if verb in ("copy", "finalize", "exit"):
            status, obj = await self._cluster.request("GET", path)
            if status != 200:
                return status
            if verb == "copy":
                meta = {
                    key: obj["metadata"].get(key) for key in ("name", "labels", "ownerReferences")
                }
                copy = {"metadata": meta | body, "spec": obj["spec"] | IDLE[obj["kind"]]}
                path = path_of(obj["kind"], self._resolve(ELSEWHERE))
                return (await self._cluster.request("POST", path, copy))[0]
            if verb == "finalize":
                body = {"metadata": {"finalizers": [*_other_finalizers(obj), FINALIZER]}}
                if cost := obj["metadata"].get("annotations", {}).get(COST):
                    body["metadata"]["annotations"] = {COST: str(int(cost) - 1000)}
            elif obj["status"]["phase"] == "Running":
                body = {"status": _exited(obj, body)}
            else:
                return 0
        path += "/status" if "status" in body else ""
        return (await self._cluster.request("DELETE" if verb == "delete" else "PATCH", path, body))[
            0
        ]

    async def _change_all(self, verb: str, node: str, is_on: bool) -> None:
        if verb == "hold":
            self._is_holding = is_on
        elif verb == "lose":
            await self._set_lost(node, is_on)
        else:
            for obj in self._all(*RESOURCES):
                await self._release(obj)
        for pod in self._all("Pod"):
            self._changed_pods.put_nowait(pod)

    async def _set_lost(self, node: str, is_lost: bool) -> None:
        self._lost = self._lost | {node} if is_lost else self._lost - {node}
        ready = {"type": "Ready", "status": "Unknown" if is_lost else "True"}
        taints = [{"key": UNREACHABLE, "effect": each} for each in ("NoSchedule", "NoExecute")]
        path = path_of("Node", "", node)
        await self._cluster.request("PATCH", f"{path}/status", {"status": {"conditions": [ready]}})
        await self._cluster.request("PATCH", path, {"spec": {"taints": taints * is_lost}})
        self.expect_events(NODE_GRACE_S * is_lost)

    async def _release(self, obj: Json) -> None:
        while FINALIZER in obj["metadata"].get("finalizers", ()):
            change = _versioned(obj, {"metadata": {"finalizers": _other_finalizers(obj)}})
            await self._cluster.request("PATCH", _path(obj), change)
            obj = (await self._cluster.request("GET", _path(obj)))[1]

    async def _sync_pod(self, pod: Json) -> None:
        """Write what a pod needs next. After a conflict, the pod's next event comes here again."""
        meta = pod["metadata"]
        node = pod["spec"].get("nodeName")
        image = pod["spec"]["containers"][0]["image"]
        is_terminal = _is_terminal(pod)
        is_up = self._is_up(node)
        if not node:
            if "pending" not in image and meta["namespace"] == self._resolve(HOME):
                await self._bind(pod)
        elif is_up and meta.get("deletionGracePeriodSeconds") and not self._is_holding:
            if not is_terminal:
                await self._write_status(pod, _exited(pod, 143))
                return
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": meta["uid"]}}
            await self._cluster.request("DELETE", _path(pod), options)
        elif not is_terminal and (is_up or pod["status"]["phase"] == "Running"):
            is_ready = is_up and "broken" not in image and "unready" not in meta.get("labels", ())
            if _readiness(pod) != str(is_ready):
                address = pod["status"].get("podIP") or next(_addresses)
                status = {"phase": "Running", "podIP": address, "podIPs": [{"ip": address}]}
                await self._write_status(pod, status | _with_readiness(pod, is_ready))

    async def _bind(self, pod: Json) -> None:
        meta = pod["metadata"]
        wanted = meta.get("annotations", {}).get("node")
        node = wanted if self._is_up(wanted) else SHARED_NODE
        if affinity := pod["spec"].get("affinity"):  # of a DaemonSet
            required = affinity["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            node = required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]
        binding = {"metadata": {"name": meta["name"], "uid": meta["uid"]}, "target": {"name": node}}
        await self._cluster.request("POST", f"{_path(pod)}/binding", binding)

    async def _write_status(self, pod: Json, status: Json) -> None:
        change = _versioned(pod, {"status": status})
        code, reply = await self._cluster.request("PATCH", f"{_path(pod)}/status", change)
        assert code in (200, 404, 409), reply

    def _nodes(self) -> set[str]:
        return {SHARED_NODE, *(each["metadata"]["name"] for each in self._all("Node"))}

    def _is_up(self, node: str | None) -> bool:
        return node in self._nodes() - self._lost

    def _awaits_pod_gc(self, pod: Json) -> bool:
        """Whether PodGC has yet to end a pod that has no kubelet, which can take 80 seconds."""
        meta = pod["metadata"]
        node = pod["spec"].get("nodeName")
        is_abandoned = node not in self._nodes() if node else "deletionTimestamp" in meta
        is_ended = meta.get("deletionGracePeriodSeconds") == 0 and _is_terminal(pod)
        return is_abandoned and not is_ended

    def _changed(self, obj: Json, is_deleted: bool) -> None:
        meta = obj["metadata"]
        old = self._objects.pop(meta["uid"], {})
        state.learn_hashes(obj, self._images)
        if not is_deleted:
            self._objects[meta["uid"]] = obj
        if obj["kind"] == "Pod":
            self.pods_seen.add(meta["uid"])
            self._changed_pods.put_nowait(obj)
        self.expect_events(max(self._delay_s(), self._timer_s(old, obj, is_deleted)))

    def _delay_s(self) -> float:
        if self._all(*RESYNCED):
            return RESYNC_S + QUIET_S
        return BATCH_S if self._all("Job", "Service", "DaemonSet") else QUIET_S

    def _timer_s(self, old: Json, obj: Json, is_deleted: bool) -> float:
        """Return how long kube-controller-manager may wait before it acts on a change."""
        meta = obj["metadata"]
        status = obj.get("status", {})
        match obj["kind"]:
            case "Namespace" if "deletionTimestamp" in meta and not is_deleted:
                return NAMESPACE_DELAY_S
            case "Job" if status.get("failed", 0) > old.get("status", {}).get("failed", 0):
                return _backoff_s(status["failed"] - 1)
            case "Pod" if INDEX_FAILURES in meta.get("annotations", ()) and not is_deleted:
                # the Job counts this failure only after its backoff
                has_failed = status["phase"] == "Failed" or "deletionTimestamp" in meta
                return _backoff_s(int(meta["annotations"][INDEX_FAILURES])) if has_failed else 0
        return 0

    def _all(self, *kinds: str) -> list[Json]:
        return [obj for obj in self._objects.values() if obj["kind"] in kinds]

    def _resolve(self, value: Any) -> Any:
        text = orjson.dumps(value).decode().replace("$", self._prefix)
        text = re.sub(r'uid:([^"]+)', lambda match: self._uids.get(match[1], MISSING_UID), text)
        return orjson.loads(text)


def _backoff_s(earlier_failures: int) -> float:
    return BATCH_S + JOB_BACKOFF_S * (1 << min(earlier_failures, 3))


def _path(obj: Json) -> str:
    return path_of(obj["kind"], obj["metadata"].get("namespace", ""), obj["metadata"]["name"])


def _versioned(obj: Json, change: Json) -> Json:
    version = {"resourceVersion": obj["metadata"]["resourceVersion"]}
    return {**change, "metadata": {**change.get("metadata", {}), **version}}


def _other_finalizers(obj: Json) -> list[str]:
    return [name for name in obj["metadata"].get("finalizers", ()) if name != FINALIZER]


def _is_terminal(pod: Json) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def _readiness(pod: Json) -> str | None:
    conditions = pod["status"].get("conditions", ())
    return next((each["status"] for each in conditions if each["type"] == "Ready"), None)


def _with_readiness(pod: Json, is_ready: bool) -> Json:
    others = [each for each in pod["status"].get("conditions", ()) if each["type"] != "Ready"]
    ready = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": _now()}
    return {"conditions": [*others, ready]}


def _exited(pod: Json, code: int) -> Json:
    container = {
        **{"name": "main", "image": "", "imageID": "", "ready": False, "restartCount": 0},
        "state": {"terminated": {"exitCode": code, "finishedAt": _now()}},
    }
    status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [container]}
    return status | _with_readiness(pod, False)


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
