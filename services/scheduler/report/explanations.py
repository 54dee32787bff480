"""The gRPC service that explains a pod's placement, or why it is pending."""

from collections.abc import Mapping

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informers
from pybernetes.client.list_rights import require_list
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import Clock
from pybernetes.component.rpc.server import Context, RpcServer
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import NotFound
from pybernetes.rpc.scheduling import v1_pb2 as pb
from pybernetes.rpc.scheduling import v1_pb2_grpc as pb_grpc

from ..core.cluster import Cluster
from ..core.explain import Explanation, describe_queue_state, explain, skip_reason
from ..core.framework import PluginError, PodInfo, Profile, scheduler_of
from ..core.nominations import Nominations
from ..core.preemption import Declined, Preemption, PreemptionEvaluator
from ..core.queue import SchedulingQueue, State
from ..extenders import Extenders


class Explainer:
    """Explains scheduling from the scheduler's cache, without side effects."""

    def __init__(
        self,
        informers: Informers,
        profiles: Mapping[str, Profile],
        cluster: Cluster,
        nominations: Nominations,
        evaluator: PreemptionEvaluator,
        queue: SchedulingQueue,
        extenders: Extenders,
        clock: Clock,
    ) -> None:
        self._extenders = extenders
        self._pods = informers.of(Pod)
        self._profiles = profiles
        self._cluster = cluster
        self._nominations = nominations
        self._evaluator = evaluator
        self._queue = queue
        self._clock = clock

    def explain(
        self, namespace: str, name: str, *, is_standby: bool = False
    ) -> tuple[str, str, Explanation | None]:
        """Return a pod's node (or ""), a phrase about its state, and the result of a dry run.

        If the scheduler ignores the pod or a plugin fails, the phrase says why and the result is
        None. `is_standby` means that another scheduler is the leader. Raises NotFound.
        """
        pod = self._pods.get(namespace, name)
        if pod is None:
            raise NotFound(f'pods "{name}" not found')
        if reason := skip_reason(pod, self._profiles):
            return pod.spec.node_name, reason, None
        uid = pod.metadata.uid
        queued = self._queue.find(uid)
        node_name = self._cluster.node_of(uid) or ""
        if node_name:
            state = (
                "is being bound"
                if self._cluster.is_assumed(uid)
                else _describe_scheduled_since(pod)
            )
        elif queued is None:
            state = ""
        elif is_standby and queued.state is State.ACTIVE:
            state = "has no node yet"  # a standby's queue does not reflect the leader's
        else:
            state = describe_queue_state(queued, self._clock.monotonic_s())
        if nominated := self._nominations.node_of(uid):
            state = f"{state}; it is preempting pods on {nominated}"
        if self._extenders.filters_or_scores(pod):
            state = f"{state}; extenders are not included here"
        info = self._cluster.pod(uid) or PodInfo.of(pod)
        profile = self._profiles[scheduler_of(pod)]
        try:
            explanation = explain(info, profile, self._cluster, self._nominations, self._evaluator)
        except PluginError as error:
            return node_name, str(error), None
        return node_name, state, explanation


def serve_explanations(explainer: Explainer, client: ObjectsClient, rpc: RpcServer) -> None:
    """Register the service on an unstarted server; callers must be able to list pods and nodes."""
    pb_grpc.add_SchedulingServicer_to_server(_Servicer(explainer, client), rpc.server)
    rpc.add(pb.DESCRIPTOR.services_by_name["Scheduling"].full_name)


class _Servicer(pb_grpc.SchedulingServicer):
    def __init__(self, explainer: Explainer, client: ObjectsClient) -> None:
        self._explainer = explainer
        self._client = client

    async def Explain(self, request: pb.ExplainRequest, context: Context) -> pb.ExplainReply:
        """Authorize the caller, then explain the pod."""
        await require_list(self._client, context, "pods", "nodes")
        node, state, explanation = self._explainer.explain(
            request.namespace, request.name, is_standby=self._client.progress.stands_by
        )
        return _reply(node, state, explanation)


def _describe_scheduled_since(pod: Pod) -> str:
    """Describe when a pod was scheduled."""
    for condition in pod.status.conditions:
        is_scheduled = condition.type == "PodScheduled" and condition.status == "True"
        if is_scheduled and condition.last_transition_time:
            return f"since {timestamps.format(condition.last_transition_time)}"
    return ""


def _reply(node: str, state: str, explanation: Explanation | None) -> pb.ExplainReply:
    reply = pb.ExplainReply(node=node, state=state)
    if explanation is None:
        return reply
    # Group the nodes by the plugin and reasons that rejected them; the largest group is first.
    groups: dict[tuple[str, tuple[str, ...]], list[str]] = {}
    for name, rejection in explanation.rejections.items():
        groups.setdefault((rejection.plugin, rejection.reasons), []).append(name)
    for plugin, reasons in sorted(groups, key=lambda key: -len(groups[key])):
        reply.refusals.add(plugin=plugin, reasons=reasons, nodes=groups[plugin, reasons])
    for name, weight in explanation.scorers:
        reply.scorers.add(name=name, weight=weight)
    for candidate in explanation.candidates:
        reply.candidates.add(node=candidate.node, total=candidate.total, scores=candidate.scores)
    match explanation.eviction:
        case Preemption() as chosen:
            pods = (victim.pod.metadata for victim in chosen.victims)
            reply.eviction.node = chosen.node
            reply.eviction.pods.extend(f"{meta.namespace}/{meta.name}" for meta in pods)
        case Declined(message=message):
            reply.eviction.refusal = message
    return reply
