"""Keeps a worker for each pod that is bound to this node or still has resources on it.

Pods come from the API server's informer and from static manifests. The manager admits each new pod
and each resize, and wakes a pod's worker when something changes.

When the agent starts, it *adopts* the pods that its runtime already has. An *orphan* has resources
on the node, but neither an API object nor a manifest; a periodic *sweep* removes it.

No error in one pod may end the manager, so its work runs inside the error `boundaries`.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator

from pybernetes.api.core_v1 import Pod, PodSpec
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.client.informer import Informer
from pybernetes.client.kinds import key_of
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.progress import Blocked
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError

from ..boundaries import contain_errors, run_with_retries
from ..core.pods import admission
from ..core.pods.deferred import resize_shortage, with_resize_granted
from ..core.pods.mirrors import is_mirror, is_static
from ..core.pods.observed import Observed
from ..core.pods.resize import Shortage, requests_more_than_allocated
from .actions import PodActions
from .extension import Extension
from .worker import PodWorker

SWEEP_INTERVAL_S = 30.0
"""Interval between sweeps for orphaned pods, which exist only after failures."""
SYNC_LOOP_TIMEOUT_S = 300.0
"""A slower sweep fails the health check. Source: kubelet's syncloop health check."""

log = get_logger("pods")


class PodManager:
    """Starts a worker for each pod of the node, and forwards changes to it."""

    name = "pods"
    """The manager's name in the agent's progress report, for which `left` lists the open work."""

    def __init__(
        self,
        pods: Informer[Pod],
        actions: PodActions,
        client: ObjectsClient,
        clock: Clock,
        tasks: asyncio.TaskGroup,
        extension: Extension | None = None,
    ) -> None:
        self._informer = pods
        self._actions = actions
        self._client = client
        self._clock = clock
        self._tasks = tasks
        self._workers: dict[str, PodWorker] = {}
        self.host: Callable[[], admission.Host] = admission.Host
        """Returns the node's state for pod admission; a default `Host` until it is replaced."""
        self.refusal: admission.Rejection | None = None
        """If set, all new pods are rejected with this reason."""
        self.extension = extension
        self._swept_at_s: float | None = None
        self._desired_static: dict[str, Pod] = {}
        """The desired static pods, by UID."""
        self._static_pods_loaded = asyncio.Event()
        self._granted_resizes: dict[str, PodSpec] = {}
        """By UID, the resizes that were accepted and are not in the pod's status yet."""
        self._deferred_resizes: dict[str, None] = {}
        """The UIDs of pods with a deferred resize, oldest first."""
        self._uids_at_start: frozenset[str] | None = None
        """The pods that the agent found at its start; None until it has tried to adopt them all."""
        self.synced = asyncio.Event()
        """Set once the pod informer has synced."""
        self._progress = client.progress
        self._progress.add(self)
        actions.devices.plugins.is_leaving = self._is_leaving

    def left(self) -> Iterator[str]:
        """Yield a description of each pod that is still starting or stopping."""
        if not self.synced.is_set():
            yield "existing pods are not listed yet"
        for worker in self._workers.values():
            if pending := worker.left():
                meta = worker.pod.metadata
                text = f"{meta.namespace}/{meta.name} ({pending})"
                yield Blocked(text) if worker.is_blocked else text

    async def run(self) -> None:
        """Adopt existing pods, handle informer events, and periodically remove orphans.

        Kubernetes: `syncLoop`.
        """
        unadopted = set(await run_with_retries("listing pods", self._actions.pods, passing=()))
        existing = frozenset(unadopted)
        for uid in sorted(existing):
            with contain_errors("adoption", uid=uid):
                await self._adopt(uid)
                unadopted.remove(uid)
        self._uids_at_start = existing
        self._start_static_pods()
        await self._informer.synced.wait()
        # If adopting a pod failed, reserve the IP address in its status. Its worker will try again.
        for pod in self._informer.list():
            if pod.metadata.uid in unadopted and pod.status.pod_ip and not pod.spec.host_network:
                self._actions.addresses.restore(pod.metadata.uid, pod.status.pod_ip)
        # EndpointSlices may still list the pods' old addresses, so new pods get those last.
        self._actions.addresses.avoid(pod.status.pod_ip for pod in self._informer.list())
        self._informer.add_handler(self._on_pod_event)
        self.synced.set()
        self._actions.addresses.finish_restore()
        self._progress.moved()
        self._swept_at_s = self._clock.monotonic_s()  # the health check also covers this wait
        await self._static_pods_loaded.wait()  # until then, a static pod looks like an orphan
        while True:
            self._swept_at_s = self._clock.monotonic_s()
            if not self._actions.runtime.fault:  # the runtime has logged its outage
                with contain_errors("sweep"):
                    await self._remove_orphans()
            await asyncio.sleep(SWEEP_INTERVAL_S)

    async def wait_readiness_checked(self) -> None:
        """Wait until no pod shows a Ready condition from before the node's reboot."""
        await self.synced.wait()
        for worker in list(self._workers.values()):
            await worker.readiness_checked.wait()

    async def _adopt(self, uid: str) -> None:
        """Reserve the address of a pod that predates this process, or remove a half-created one."""
        observed = await self._actions.runtime.inspect(uid)
        # A sandbox with the node's IP uses the host's network, and has no address to reserve.
        if observed.sandbox is not None and observed.sandbox.ip != self._actions.config.node_ip:
            self._actions.addresses.restore(uid, observed.sandbox.ip)
        elif observed == Observed():  # nothing was recorded, so the pod is only partially created
            await self._actions.runtime.remove_sandbox(uid)

    def resync_static(self) -> None:
        """Resync static pods, so that their mirror pods are updated after an API server outage."""
        for worker in self._static_workers():
            worker.request_sync()

    def _static_workers(self) -> Iterator[PodWorker]:
        return (worker for worker in self._workers.values() if is_static(worker.pod))

    def follow_static(self, pods: Iterable[Pod]) -> None:
        """Set the desired static pods; stop those that were removed or changed."""
        before = self._desired_static
        self._desired_static = {pod.metadata.uid: pod for pod in pods}
        for uid, pod in before.items():  # a manifest may keep its UID when it is edited
            if self._desired_static.get(uid) != pod and uid in self._workers:
                self._workers[uid].end()
        self._static_pods_loaded.set()
        self._start_static_pods()

    def _start_static_pods(self) -> None:
        """Start the static pods whose names are not in use.

        If two manifests have the same name, the pod that ran before the agent's restart wins.
        """
        if self._uids_at_start is None:
            return
        keys_in_use = {key_of(worker.pod) for worker in self._static_workers()}
        desired = self._desired_static.values()
        adopted = [pod for pod in desired if pod.metadata.uid in self._uids_at_start]
        new = [pod for pod in desired if pod.metadata.uid not in self._uids_at_start]
        for pod in (*adopted, *new):
            if key_of(pod) not in keys_in_use:
                keys_in_use.add(key_of(pod))
                self._start_worker(pod)

    async def _remove_orphans(self) -> None:
        """Remove orphaned pods, each through its own worker, and stale mirror pods.

        Kubernetes: `HandlePodCleanups`.
        """
        for uid in sorted(await self._actions.pods()):
            if uid not in self._workers:
                log.info("removing an orphaned pod", uid=uid)
                self._start_worker(_orphan(uid))
                self._workers[uid].mark_removed()
        static_keys = {key_of(worker.pod) for worker in self._static_workers()}
        for pod in self._informer.list():
            if (
                is_mirror(pod)
                and key_of(pod) not in static_keys
                and not self._extension_pod(*key_of(pod))
            ):
                await self._remove_mirror(pod)

    async def _remove_mirror(self, pod: Pod) -> None:
        meta = pod.metadata
        try:
            await self._client.delete(
                Pod, meta.name, meta.namespace, uid=meta.uid, grace_period_s=0
            )
        except ApiError as error:
            log.warning("cannot delete the mirror pod", pod=meta.name, why=error.message)

    def fault(self) -> str:
        """Return the error of the `syncloop` health check; empty if healthy."""
        since_s = self._swept_at_s
        if since_s is None or self._clock.monotonic_s() - since_s < SYNC_LOOP_TIMEOUT_S:
            return ""
        return "sync Loop took longer than expected"

    def on_change(self, uid: str) -> None:
        """Wake a pod's worker after a runtime event."""
        worker = self._workers.get(uid)
        if worker is not None:
            worker.request_sync()

    def on_dependency_change(self, uid: str) -> None:
        """Notify a pod's worker that a dependency has changed or become available."""
        worker = self._workers.get(uid)
        if worker is not None:
            worker.retry_now()

    def on_source_change(self, uid: str) -> None:
        """Notify a pod's worker that one of its ConfigMaps or Secrets has changed.

        As with a kubelet, a running pod sees the change at its next sync, if that is soon enough.
        """
        worker = self._workers.get(uid)
        if worker is None:
            return
        syncs_in_time = self._actions.resync_s <= self._actions.config.waits.volume_update_max_s
        if not (syncs_in_time and worker.is_running_without_retries):
            worker.retry_now()

    def find(self, namespace: str, name: str, uid: str) -> Pod | None:
        """Return the latest state of a pod of this node, or None. An empty `uid` matches any."""
        for worker in self._workers.values():
            pod = worker.pod
            if key_of(pod) != (namespace, name):
                continue
            # For a static pod, the API has only the mirror's UID.
            if is_static(pod) or uid in ("", pod.metadata.uid):
                return pod
        return self._extension_pod(namespace, name)

    def _extension_pod(self, namespace: str, name: str) -> Pod | None:
        return self.extension.find(namespace, name) if self.extension else None

    def pods(self) -> Iterator[Pod]:
        """Yield the latest state of each pod of this node, except orphans, which have no name."""
        return (worker.pod for worker in self._workers.values() if worker.pod.metadata.name)

    def running(self) -> Iterator[Pod]:
        """Yield the pods that had a running container when they were last observed."""
        return (
            worker.pod
            for worker in self._workers.values()
            if worker.observed and worker.observed.running()
        )

    def observed(self, uid: str) -> Observed | None:
        """Return a pod's last observed runtime state, which is refreshed on every change."""
        worker = self._workers.get(uid)
        return worker.observed if worker is not None else None

    def workers(self) -> Iterable[PodWorker]:
        """Return the worker of every pod."""
        return self._workers.values()

    def _on_pod_event(self, old: Pod | None, new: Pod | None) -> None:
        """Pass an informer event on to the pod's worker.

        Kubernetes: `HandlePodUpdates`, `HandlePodRemoves`.
        """
        changed = new or old
        if changed is not None and is_mirror(changed):
            for static_worker in self._static_workers():
                if key_of(static_worker.pod) == key_of(changed):
                    static_worker.request_sync()
            return
        if old is not None and (new is None or new.metadata.uid != old.metadata.uid):
            worker = self._workers.get(old.metadata.uid)
            if worker is not None:
                worker.mark_removed()
        if new is not None:
            worker = self._workers.get(new.metadata.uid)
            if worker is None:
                self._start_worker(new)
            else:
                worker.update(new)
        self._retry_deferred()  # the pod may have finished, or shrunk

    def _start_worker(self, pod: Pod) -> None:
        """Run admission for a pod, and start its worker, which also reports a rejection.

        Kubernetes: `HandlePodAdditions`.
        """
        uid = pod.metadata.uid
        if uid in self._workers:
            return
        rejection = None
        if not admission.is_admitted(pod):  # its status shows no earlier admission
            rejection = self.refusal or admission.refusal(pod, self._admitted_pods(), self.host())
        worker = PodWorker(pod, self._actions, self._client, self._clock, rejection)
        self._workers[uid] = worker
        worker.shortage = self._admit_resize
        work = self._run_worker(uid, worker)
        try:
            self._tasks.create_task(work, name=f"pod-{pod.metadata.name}")
        except RuntimeError:  # the agent is exiting; the next one will start the pod
            work.close()
            del self._workers[uid]

    def _is_leaving(self, uid: str) -> bool:
        """Return whether a pod is gone, deleted or terminal, so that its devices will be freed."""
        worker = self._workers.get(uid)
        if worker is None:
            return True
        pod = worker.pod
        return pod.metadata.deletion_timestamp is not None or admission.is_terminal(pod)

    def _admit_resize(self, pod: Pod) -> Shortage | None:
        """Admit a pod's resize; return what the node lacks for it, or None if it fits.

        Kubernetes: `handlePodResourcesResize`.
        """
        uid = pod.metadata.uid
        shortage = None
        if not requests_more_than_allocated(pod):
            self._granted_resizes.pop(uid, None)
        elif self._granted_resizes.get(uid) != pod.spec:
            others = (other for other in self._admitted_pods() if other.metadata.uid != uid)
            shortage = resize_shortage(pod, others, self.host(), [*self._deferred_resizes])
            if shortage is None:
                self._granted_resizes[uid] = pod.spec
        if shortage is not None:
            self._deferred_resizes.setdefault(uid)  # a pod keeps its place in this ordered set
        else:
            self._deferred_resizes.pop(uid, None)
        return shortage

    def _retry_deferred(self) -> None:
        """Wake the pods whose resize is deferred.

        Kubernetes: `RetryPendingResizes`.
        """
        for uid in self._deferred_resizes:
            self.on_change(uid)

    def _admitted_pods(self) -> Iterator[Pod]:
        """Yield the admitted pods, each with the resources that it has been granted.

        Kubernetes: `getAllocatedPods`.
        """
        static = (worker.pod for worker in self._static_workers())
        for pod in (*static, *self._informer.list()):
            if is_mirror(pod):
                continue
            worker = self._workers.get(pod.metadata.uid)
            if admission.is_admitted(pod) or (worker is not None and worker.refusal is None):
                newest = worker.pod if worker else pod
                is_granted = self._granted_resizes.get(pod.metadata.uid) == newest.spec
                yield with_resize_granted(newest) if is_granted else newest

    async def _run_worker(self, uid: str, worker: PodWorker) -> None:
        """Run a worker until its pod is gone. While it is in `_workers`, the pod is no orphan."""
        try:
            name = worker.pod.metadata.name
            await run_with_retries(
                "pod worker", worker.run, on_error=worker.warn, passing=(), pod=name
            )
        finally:
            self._workers.pop(uid, None)
            self._granted_resizes.pop(uid, None)
            self._deferred_resizes.pop(uid, None)
            self._retry_deferred()
            self._start_static_pods()
            self._progress.moved()


def _orphan(uid: str) -> Pod:
    """Return a placeholder Pod with only the UID, which suffices for removal."""
    return Pod(metadata=ObjectMeta(uid=uid))
