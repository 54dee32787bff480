"""The scheduling framework: PodInfo, NodeInfo and the plugin interfaces.

A plugin is one file. It filters (may this pod run there at all?), scores (how well?), or both, and
says what can change its mind, so that the queue retries nothing in vain.
Source: kube-scheduler framework/interface.go.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field
from enum import Enum, auto
from typing import NamedTuple, Protocol

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.machinery import device_claims, volumes
from pybernetes.machinery import pod_resources as resources
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.host_ports import HostPort
from pybernetes.machinery.pod_resources import PODS, Amounts

from .pod_needs import Likeness, capped, likeness_of, needs_of
from .pod_terms import NONE, PodTerms, terms_of
from .settings.arguments import DefaultPreemptionArgs, DynamicResourcesArgs, VolumeBindingArgs

SCORE_MAX = 100
"""Scores are 0 (worst) to 100 before they are weighted."""

DEFAULT_NAME = "default-scheduler"


class Change(Enum):
    """What may make room for a pod that was refused."""

    NODE_ADDED = auto()
    NODE_LABELS = auto()
    NODE_TAINTS = auto()
    """Cordoning included."""
    NODE_ALLOCATABLE = auto()
    NODE_REMOVED = auto()
    POD_ADDED = auto()
    """A pod has been seen on its node."""
    POD_CHANGED = auto()
    """Labels of a pod with a node, or that it is to go."""
    POD_REMOVED = auto()
    """A pod gave back what it held, in whole or in part."""
    NAMESPACE_LABELS = auto()
    CLAIM = auto()
    """One that the pod uses."""
    VOLUME = auto()
    STORAGE_CLASS = auto()
    ATTACHMENTS = auto()
    """A volume is off its node, or a node can have more."""
    DEVICES = auto()
    """A claim to devices that the pod uses, or somebody gave some back, or there are others."""
    DEVICE_CLASS = auto()
    OWNERS = auto()
    """A Service or a controller says otherwise which pods are alike."""


class Size(NamedTuple):
    """What decides whether a pod has room on a node."""

    priority: int
    requests: frozenset[tuple[str, int]]


@dataclass(frozen=True, slots=True)
class PodInfo:
    """A pod, with what plugins ask of it computed once."""

    pod: Pod
    uid: str
    priority: int
    """How important it is."""
    alike: Likeness
    """What others can ask about it."""
    requests: Amounts
    counted: Amounts
    """Requests for scoring: what is unstated counts for something."""
    host_ports: frozenset[HostPort]
    claims: tuple[str, ...] = ()
    """Of volumes, as namespace/name."""
    device_claims: tuple[str, ...] = ()
    """Likewise."""
    terms: PodTerms = NONE
    """What it asks about other pods."""

    @classmethod
    def of(cls, pod: Pod) -> "PodInfo":
        """Return what plugins need to know about `pod`."""
        needs = needs_of(pod.spec)
        return cls(
            pod,
            pod.metadata.uid,
            pod.spec.priority or 0,
            likeness_of(pod.metadata),
            needs.requests,
            needs.counted,
            needs.host_ports,
            tuple(
                f"{pod.metadata.namespace}/{name}"
                for volume in pod.spec.volumes
                if (name := volumes.claim_name(pod, volume))
            ),
            tuple(device_claims.claim_keys(pod)),
            terms_of(pod),
        )

    @property
    def size(self) -> Size:
        """The same for all pods that need the same room."""
        return Size(self.priority, frozenset(self.requests.items()))

    def weighs_like(self, other: "PodInfo") -> bool:
        """Whether it makes no difference to others which of the two is on a node."""
        mine = self.priority, self.alike, self.requests, self.counted, self.host_ports
        theirs = other.priority, other.alike, other.requests, other.counted, other.host_ports
        asks = self.claims, self.device_claims, self.terms
        return mine == theirs and asks == (other.claims, other.device_claims, other.terms)


@dataclass(slots=True)
class NodeInfo:
    """A node and what it carries. Owned by Cluster; plugins only read it."""

    name: str
    node: Node | None = None
    """None while only pods on it are known."""
    allocatable: Amounts = field(default_factory=dict)
    requested: Amounts = field(default_factory=dict)
    counted: Amounts = field(default_factory=dict)
    pods: dict[str, PodInfo] = field(default_factory=dict)
    priorities: dict[int, Amounts] = field(default_factory=dict)
    """What pods request by priority; `pods` is how many there are."""
    ports: Counter[HostPort] = field(default_factory=Counter)
    """Ports of the node that pods hold."""

    def set_node(self, node: Node) -> None:
        """Take the node as it is now."""
        self.node = node
        self.allocatable = capped(resources.amounts(node.status.allocatable))

    def add(self, pod: PodInfo) -> None:
        """Put a pod on the node."""
        self.remove(pod.uid)
        self.pods[pod.uid] = pod
        alike = self.priorities.setdefault(pod.priority, {PODS: 0})
        alike[PODS] += 1
        for name, amount in pod.requests.items():
            alike[name] = alike.get(name, 0) + amount
        self.requested = resources.plus(self.requested, pod.requests)
        self.counted = resources.plus(self.counted, pod.counted)
        for port in pod.host_ports:
            self.ports[port] += 1

    def remove(self, uid: str) -> None:
        """Take a pod off the node, if it is there."""
        pod = self.pods.pop(uid, None)
        if pod is not None:
            alike = self.priorities[pod.priority]
            alike[PODS] -= 1
            for name, amount in pod.requests.items():
                alike[name] -= amount
            if not alike[PODS]:
                del self.priorities[pod.priority]
            self.requested = resources.minus(self.requested, pod.requests)
            self.counted = resources.minus(self.counted, pod.counted)
            for port in pod.host_ports:
                self.ports[port] -= 1
                if not self.ports[port]:
                    del self.ports[port]

    def has_room(self, requests: Iterable[tuple[str, int]]) -> bool:
        """Whether there is enough for a pod; extended resources may come from elsewhere."""
        return len(self.pods) < self.allocatable.get(PODS, 0) and all(
            amount <= self.allocatable.get(name, 0) - self.requested.get(name, 0)
            for name, amount in requests
            if amount and "/" not in name
        )

    @property
    def labels(self) -> Mapping[str, str]:
        """The node's labels."""
        return self.node.metadata.labels if self.node is not None else {}


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why a plugin refuses a node, in Kubernetes' words: they end up in events."""

    plugin: str
    reasons: tuple[str, ...]
    is_final: bool = False
    """Whether it stands even if pods leave the node."""


class PluginError(Exception):
    """A plugin of the user's own failed. The text names it, as Kubernetes does."""


class PreEnqueue(Protocol):
    """Says whether a pod is to be decided on at all yet."""

    name: str

    def preenqueue(self, pod: Pod) -> str:
        """Return why not; empty if it is. It is asked again when the pod changes."""
        ...


class PreFilter(Protocol):
    """Says whether a pod can run anywhere at all."""

    name: str
    wakes_on: frozenset[Change]

    def prefilter(self, pod: PodInfo) -> Rejection | None:
        """Return why not; None if it depends on the node."""
        ...


class Filter(Protocol):
    """Says which nodes cannot run a pod."""

    name: str
    wakes_on: frozenset[Change]

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return why not; None if the pod may run there."""
        ...


class PreScore(Protocol):
    """Looks at all nodes that can run a pod before they are scored."""

    def prescore(self, pod: PodInfo, nodes: Sequence[NodeInfo]) -> None:
        """Take them in; the scores that follow are about this pod and these nodes."""
        ...


class Score(Protocol):
    """Says which of the nodes that can run a pod suit it better."""

    name: str

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return how well the node suits, on a scale of the plugin's own."""
        ...

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        """Return the scores of all feasible nodes on the common scale, 0 to 100."""
        ...


@dataclass(frozen=True, slots=True)
class Profile:
    """Which plugins decide, in which order, with which weights."""

    filters: tuple[Filter, ...]
    scores: tuple[tuple[Score, int], ...]
    prefilters: tuple[PreFilter, ...] = ()
    prescores: tuple[PreScore, ...] = ()
    preenqueues: tuple[PreEnqueue, ...] = ()
    name: str = DEFAULT_NAME
    """What pods that want it have as `schedulerName`."""
    preemption: DefaultPreemptionArgs | None = DefaultPreemptionArgs()
    """None: nobody is evicted."""
    volumes: VolumeBindingArgs | None = VolumeBindingArgs()
    """None: claims are somebody else's business."""
    devices: DynamicResourcesArgs | None = DynamicResourcesArgs()
    """None: so are claims to devices."""

    def delay(self, pod: Pod) -> tuple[str, str] | None:
        """Return which plugin does not let a pod be decided on yet, and why."""
        for plugin in self.preenqueues:
            if why := plugin.preenqueue(pod):
                return plugin.name, why
        return None

    def hints(self) -> dict[str, frozenset[Change]]:
        """Return what can change the mind of each filter."""
        first = {plugin.name: plugin.wakes_on for plugin in self.prefilters}
        return first | {plugin.name: plugin.wakes_on for plugin in self.filters}


def scheduler_of(pod: Pod) -> str:
    """Return the name of the profile that a pod wants."""
    return pod.spec.scheduler_name or DEFAULT_NAME


def hints_of(profiles: Iterable[Profile]) -> dict[str, frozenset[Change]]:
    """Return what can change the mind of each plugin in any of some profiles."""
    hints: dict[str, frozenset[Change]] = {}
    for profile in profiles:
        for name, changes in profile.hints().items():
            hints[name] = hints.get(name, frozenset()) | changes
    return hints


def scaled(scores: Mapping[str, int], *, fewer_is_better: bool = False) -> dict[str, int]:
    """Stretch scores so that the largest becomes 100; of all zeros nothing is better."""
    largest = max(scores.values(), default=0)
    if largest == 0:
        return dict.fromkeys(scores, SCORE_MAX if fewer_is_better else 0)
    return {
        name: SCORE_MAX - SCORE_MAX * score // largest
        if fewer_is_better
        else SCORE_MAX * score // largest
        for name, score in scores.items()
    }
