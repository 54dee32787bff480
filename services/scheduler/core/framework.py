"""The scheduling framework: PodInfo, NodeInfo and the plugin interfaces.

A plugin is one file. It filters nodes, scores them, or both. In `wakes_on` it declares which
cluster events can change its result (queueing hints), so that the queue retries nothing in vain.

Source: kube-scheduler framework/interface.go.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from enum import Enum, auto
from typing import NamedTuple, Protocol

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery.releases import DEFAULT, Release
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules import device_claims, volumes
from pybernetes.rules import pod_resources as resources
from pybernetes.rules.host_ports import HostPort
from pybernetes.rules.pod_resources import PODS, Amounts

from .pod_needs import Likeness, capped, held_spec, likeness_of, needs_of
from .pod_terms import NO_TERMS, PodTerms, terms_of
from .settings.arguments import DefaultPreemptionArgs, DynamicResourcesArgs, VolumeBindingArgs

SCORE_MAX = 100
"""Scores are 0 (worst) to 100 before they are weighted."""

DEFAULT_SCHEDULER_NAME = "default-scheduler"


class Change(Enum):
    """A cluster event that may make an unschedulable pod schedulable."""

    NODE_ADDED = auto()
    NODE_LABELS = auto()
    NODE_TAINTS = auto()
    """A node's taints changed, including cordoning."""
    NODE_ALLOCATABLE = auto()
    NODE_REMOVED = auto()
    POD_ADDED = auto()
    """A pod was observed on its node."""
    POD_CHANGED = auto()
    """A scheduled pod's labels changed, or it started terminating."""
    POD_REMOVED = auto()
    """A pod released all or some of its resources."""
    NAMESPACE_LABELS = auto()
    CLAIM = auto()
    """A PVC that the pod uses changed."""
    VOLUME = auto()
    STORAGE_CLASS = auto()
    ATTACHMENTS = auto()
    """A volume was detached, or a node's CSI drivers or volume limits changed."""
    DEVICES = auto()
    """The pod's ResourceClaim changed, devices were released, or the available devices changed."""
    DEVICE_CLASS = auto()
    OWNERS = auto()
    """The selector of a Service or a controller changed."""
    STORAGE_CAPACITY = auto()
    """A CSI driver reported its free storage, or stopped doing so."""
    NODE_FEATURES = auto()
    """A node's `status.declaredFeatures` changed."""


class Size(NamedTuple):
    """The properties that decide whether a pod fits on a node."""

    priority: int
    requests: frozenset[tuple[str, int]]


@dataclass(frozen=True, slots=True)
class PodInfo:
    """A pod, with the values that plugins need precomputed."""

    pod: Pod
    uid: str
    priority: int
    alike: Likeness
    """The pod's namespace, labels and whether it is terminating: all that affinity terms match."""
    requests: Amounts
    counted: Amounts
    """The requests for scoring, with non-zero defaults for missing ones."""
    host_ports: frozenset[HostPort]
    claims: tuple[str, ...] = ()
    """The pod's PVCs, as namespace/name."""
    device_claims: tuple[str, ...] = ()
    """The pod's ResourceClaims, as namespace/name."""
    terms: PodTerms = NO_TERMS
    """The pod's inter-pod terms, such as affinity and anti-affinity."""

    @classmethod
    def of(cls, pod: Pod) -> PodInfo:
        needs = needs_of(held_spec(pod))
        namespace = pod.metadata.namespace
        claims = {  # a dict, to drop duplicates and keep the order
            f"{namespace}/{name}": None
            for volume in pod.spec.volumes
            if (name := volumes.claim_name(pod, volume))
        }
        return cls(
            pod=pod,
            uid=pod.metadata.uid,
            priority=pod.spec.priority or 0,
            alike=likeness_of(pod.metadata),
            requests=needs.requests,
            counted=needs.counted,
            host_ports=needs.host_ports,
            claims=tuple(claims),
            device_claims=tuple(device_claims.claim_keys(pod)),
            terms=terms_of(pod),
        )

    @property
    def size(self) -> Size:
        """The pod's priority and requests, as a hashable value."""
        return Size(self.priority, frozenset(self.requests.items()))

    def weighs_like(self, other: PodInfo) -> bool:
        """Whether the two pods have the same effect on the scheduling of others."""
        own_traits = self.priority, self.alike, self.requests, self.counted, self.host_ports
        other_traits = other.priority, other.alike, other.requests, other.counted, other.host_ports
        own_references = self.claims, self.device_claims, self.terms
        other_references = other.claims, other.device_claims, other.terms
        return own_traits == other_traits and own_references == other_references


@dataclass(slots=True)
class NodeInfo:
    """A node and its pods. The scheduler's cache, `Cluster`, updates it; plugins only read it."""

    name: str
    node: Node | None = None
    """The Node object; None while only pods bound to the node have been observed."""
    allocatable: Amounts = field(default_factory=dict)
    requested: Amounts = field(default_factory=dict)
    counted: Amounts = field(default_factory=dict)
    """The sum of the pods' requests for scoring, which has defaults for missing ones."""
    pods: dict[str, PodInfo] = field(default_factory=dict)
    """The pods by uid."""
    priorities: dict[int, Amounts] = field(default_factory=dict)
    """For each priority, the summed requests of its pods, and under `PODS` their number."""
    ports: Counter[HostPort] = field(default_factory=Counter)
    """The hostPorts in use."""

    def set_node(self, node: Node) -> None:
        """Update the Node object and the allocatable amounts, capped to fit in an int64."""
        self.node = node
        self.allocatable = capped(resources.amounts(node.status.allocatable))

    def add(self, pod: PodInfo) -> None:
        """Put a pod on the node, replacing any earlier version of the same pod."""
        self.remove(pod.uid)
        self.pods[pod.uid] = pod
        at_priority = self.priorities.setdefault(pod.priority, {PODS: 0})
        at_priority[PODS] += 1
        for name, amount in pod.requests.items():
            at_priority[name] = at_priority.get(name, 0) + amount
        self.requested = resources.plus(self.requested, pod.requests)
        self.counted = resources.plus(self.counted, pod.counted)
        for port in pod.host_ports:
            self.ports[port] += 1

    def remove(self, uid: str) -> None:
        """Remove a pod from the node, if present."""
        pod = self.pods.pop(uid, None)
        if pod is not None:
            at_priority = self.priorities[pod.priority]
            at_priority[PODS] -= 1
            for name, amount in pod.requests.items():
                at_priority[name] -= amount
            if not at_priority[PODS]:
                del self.priorities[pod.priority]
            self.requested = resources.minus(self.requested, pod.requests)
            self.counted = resources.minus(self.counted, pod.counted)
            for port in pod.host_ports:
                self.ports[port] -= 1
                if not self.ports[port]:
                    del self.ports[port]

    def has_room(self, requests: Iterable[tuple[str, int]]) -> bool:
        """Whether a pod with these requests fits.

        Extended resources, whose names have a slash, are not checked: they may be provided
        elsewhere.
        """
        return len(self.pods) < self.allocatable.get(PODS, 0) and all(
            amount <= self.allocatable.get(name, 0) - self.requested.get(name, 0)
            for name, amount in requests
            if amount and "/" not in name
        )

    @property
    def labels(self) -> Mapping[str, str]:
        return self.node.metadata.labels if self.node is not None else {}


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why a plugin rejects a node, in Kubernetes' wording, because it appears in events."""

    plugin: str
    reasons: tuple[str, ...]
    is_final: bool = False
    """Whether the rejection is unresolvable: evicting pods cannot help."""


class PluginError(Exception):
    """A plugin failed. The message names it, as in Kubernetes."""


class PreEnqueue(Protocol):
    """The PreEnqueue extension point: decides whether a pod may be scheduled yet."""

    name: str

    def preenqueue(self, pod: Pod) -> str:
        """Return why the pod must wait, or "". Called again when the pod changes."""
        ...


class PreFilter(Protocol):
    """The PreFilter extension point: rejects a pod that cannot run on any node."""

    name: str
    wakes_on: frozenset[Change]

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Return the rejection, or None if it depends on the node."""
        ...


class Filter(Protocol):
    """The Filter extension point: rejects the nodes that cannot run a pod."""

    name: str
    wakes_on: frozenset[Change]

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return the rejection, or None if the pod may run on the node."""
        ...


class PreScore(Protocol):
    """The PreScore extension point: sees all feasible nodes before they are scored."""

    def prescore(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> None:
        """Prepare for the `score` calls that follow, for this pod and these nodes."""
        ...


class Score(Protocol):
    """The Score extension point: ranks the feasible nodes of a pod."""

    name: str

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the node's score, on the plugin's own scale."""
        ...

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Return the scores of all feasible nodes on the common scale, 0 to 100."""
        ...


@dataclass(frozen=True, slots=True)
class Profile:
    """A scheduler profile: the plugins, their order and their weights."""

    filters: tuple[Filter, ...]
    scores: tuple[tuple[Score, int], ...]
    """Each score plugin with its weight."""
    prefilters: tuple[PreFilter, ...] = ()
    prescores: tuple[PreScore, ...] = ()
    preenqueues: tuple[PreEnqueue, ...] = ()
    name: str = DEFAULT_SCHEDULER_NAME
    """The `schedulerName` of the pods that use it."""
    preemption: DefaultPreemptionArgs | None = DefaultPreemptionArgs()
    """The preemption settings; None if preemption is disabled."""
    volumes: VolumeBindingArgs | None = VolumeBindingArgs()
    """The volume binding settings; None if this profile does not bind PVCs."""
    devices: DynamicResourcesArgs | None = DynamicResourcesArgs()
    """The DRA settings; None if this profile does not allocate ResourceClaims."""
    deallocates: bool = True
    """Whether DynamicResources, which can deallocate ResourceClaims, is a PostFilter plugin.

    If so, it appears in the messages about unschedulable pods.
    """
    nominates_waiting_pods: bool = True
    """Whether a pod that waits in PreBind gets a nominatedNodeName."""
    release: Release = DEFAULT
    """The Kubernetes release that the cluster emulates."""

    def held_back_by(self, pod: Pod) -> tuple[str, str] | None:
        """Return the name and reason of the PreEnqueue plugin that holds a pod back, or None.

        Kubernetes: `runPreEnqueuePlugins`.
        """
        for plugin in self.preenqueues:
            if reason := plugin.preenqueue(pod):
                return plugin.name, reason
        return None

    def hints(self) -> dict[str, frozenset[Change]]:
        """Return the queueing hints: the events that can change each filter's result.

        Kubernetes: `EventsToRegister`.
        """
        prefilter_hints = {plugin.name: plugin.wakes_on for plugin in self.prefilters}
        return prefilter_hints | {plugin.name: plugin.wakes_on for plugin in self.filters}


def scheduler_of(pod: Pod) -> str:
    """Return the pod's schedulerName, or the default."""
    return pod.spec.scheduler_name or DEFAULT_SCHEDULER_NAME


def hints_of(profiles: Iterable[Profile]) -> dict[str, frozenset[Change]]:
    """Return the queueing hints of each plugin, merged over several profiles.

    Kubernetes: `buildQueueingHintMap`.
    """
    hints: dict[str, frozenset[Change]] = {}
    for profile in profiles:
        for name, changes in profile.hints().items():
            hints[name] = hints.get(name, frozenset()) | changes
    return hints


def scaled(scores: Mapping[str, int], *, fewer_is_better: bool = False) -> dict[str, int]:
    """Scale scores so that the largest becomes 100. `fewer_is_better` then inverts the scale.

    Kubernetes: `DefaultNormalizeScore`.
    """
    largest = max(scores.values(), default=0)
    if largest == 0:
        return dict.fromkeys(scores, SCORE_MAX if fewer_is_better else 0)
    if fewer_is_better:
        return {name: SCORE_MAX - SCORE_MAX * score // largest for name, score in scores.items()}
    return {name: SCORE_MAX * score // largest for name, score in scores.items()}


class Wake(Protocol):
    """Retries the unschedulable pods that a change may help."""

    def __call__(self, changes: frozenset[Change], *, claim: str = "") -> None:
        """Unless `claim` is empty, retry only the pods of that PVC or ResourceClaim.

        A claim is given as namespace/name.
        """
        ...
