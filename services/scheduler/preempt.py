"""Handles an unschedulable pod: preempts other pods, or reports why that cannot help."""

from collections.abc import Coroutine, Sequence
from typing import Any

from pybernetes.api.core_v1 import Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.client.informer import Informers
from pybernetes.component.metrics import Histogram

from .core.framework import PluginError, PodInfo, Profile
from .core.nominations import Nominations
from .core.preemption import Declined, Preempting, Preemption, best
from .core.schedule import Unschedulable
from .evict import Evictor
from .extenders import ExtenderError, Extenders
from .report.events import Reporter

VICTIMS = (1, 2, 4, 8, 16, 32, 64)
"""The histogram buckets for victims per preemption."""


class Preemptor:
    """Selects victims synchronously, and evicts them asynchronously."""

    def __init__(
        self,
        nominations: Nominations,
        preempting: Preempting,
        evictor: Evictor,
        reporter: Reporter,
        extenders: Extenders,
    ) -> None:
        self._extenders = extenders
        self._nominations = nominations
        self._preempting = preempting
        self._evictor = evictor
        self._reporter = reporter
        self._asking: set[str] = set()  # uids of pods with an extender preempt call in flight
        self.attempts = 0
        self.victims = Histogram(VICTIMS)

    def follow(self, informers: Informers) -> None:
        """Register handlers that track nominations, victim deletions and PDBs."""
        informers.of(Pod).add_handler(self._on_pod)
        informers.of(PodDisruptionBudget).add_handler(self._on_budget)

    def refused(
        self, pod: PodInfo, why: Unschedulable, profile: Profile
    ) -> Coroutine[Any, Any, frozenset[str]]:
        """Select victims for an unschedulable pod; return the coroutine that evicts them.

        The coroutine returns the uids of the pods to requeue.
        """
        if not why.rejections or profile.preemption is None:
            return self._tell(pod, why.message)
        self.attempts += 1
        found = self._preempting.candidates(pod, why, profile)
        if not isinstance(found, Declined):
            if pod.uid in self._asking:
                return self._tell(pod, why.message)
            cheapest = best(found)
            if cheapest.victims and self._extenders.preempts(pod.pod):
                self._asking.add(pod.uid)
                return self._consult(pod, why, found, profile)
            return self._promise(pod, why.message, cheapest)
        if not found.waits:
            self._nominations.remove(pod.uid)
        return self._tell(pod, _declined(pod, why, found.message))

    async def _consult(
        self, pod: PodInfo, why: Unschedulable, found: Sequence[Preemption], profile: Profile
    ) -> frozenset[str]:
        """Pass the candidates to the extenders, then preempt if it is still needed and
        still helps.
        """
        there = self._preempting.pods_of(found)
        try:
            chosen = await self._extenders.preempt(pod.pod, found, there)
            if pod.uid not in self._asking or self._preempting.is_assigned(pod):
                return frozenset()
            left = [
                now for each in chosen if (now := self._preempting.revalidate(pod, each, profile))
            ]
        except (ExtenderError, PluginError) as error:
            return await self._tell(pod, _declined(pod, why, str(error)))
        finally:
            self._asking.discard(pod.uid)
        if not left:
            text = "no candidate node for preemption"
            return await self._tell(pod, _declined(pod, why, text))
        if not (cheapest := best(left)).victims:
            return frozenset({pod.uid})  # the victims were deleted meanwhile
        return await self._promise(pod, why.message, cheapest)

    def _promise(
        self, pod: PodInfo, message: str, found: Preemption
    ) -> Coroutine[Any, Any, frozenset[str]]:
        """Nominate a pod for the node; return the coroutine that evicts the victims."""
        self.victims.observe(len(found.victims))
        outdone = self._nominations.behind(pod, found.node)
        for each in outdone:
            self._nominations.remove(each.uid)
        self._nominations.set(pod, found.node)
        self._preempting.evicted.update(each.uid for each in found.victims)
        return self._make_room(pod, message, found, outdone)

    def abandon(self) -> None:
        """Forget the pending evictions: it is unknown which deletes were sent."""
        self._preempting.evicted.clear()

    async def _make_room(
        self, pod: PodInfo, message: str, chosen: Preemption, outdone: list[PodInfo]
    ) -> frozenset[str]:
        await self._tell(pod, message)
        stay = await self._evictor.evict(pod.pod, chosen)
        self._preempting.evicted.difference_update(each.uid for each in stay)
        await self._evictor.withdraw(outdone)
        return frozenset({each.uid for each in outdone} | ({pod.uid} if stay else set()))

    async def _tell(self, pod: PodInfo, message: str) -> frozenset[str]:
        node = self._nominations.node_of(pod.uid)
        await self._reporter.failed(pod.pod, "Unschedulable", message, nominated=node)
        return frozenset()

    def _on_pod(self, old: Pod | None, new: Pod | None) -> None:
        if new is None or new.spec.node_name or new.metadata.deletion_timestamp is not None:
            if (pod := new or old) is not None:
                self._asking.discard(pod.metadata.uid)
                self._nominations.remove(pod.metadata.uid)
                if new is None or new.metadata.deletion_timestamp is not None:
                    self._preempting.evicted.discard(pod.metadata.uid)
            return
        promised = new.status.nominated_node_name
        if promised != (old.status.nominated_node_name if old is not None else ""):
            self._nominations.set(PodInfo.of(new), promised)

    def _on_budget(self, old: PodDisruptionBudget | None, new: PodDisruptionBudget | None) -> None:
        if (budget := new or old) is not None:
            key = f"{budget.metadata.namespace}/{budget.metadata.name}"
            if new is not None:
                self._preempting.pdbs[key] = new
            else:
                self._preempting.pdbs.pop(key, None)


def _declined(pod: PodInfo, why: Unschedulable, text: str) -> str:
    """Return the message for a pod for which neither deallocation nor preemption helps."""
    has_claims = pod.device_claims and not why.is_for_all
    claims = "still not schedulable" if has_claims else "no new claims to deallocate"
    return f"{why.message} {claims}, preemption: {text}"
