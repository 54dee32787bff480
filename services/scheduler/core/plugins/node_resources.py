"""NodeResourcesFit: a node must fit a pod's requests; the least allocated one scores best.

A KubeSchedulerConfiguration can select MostAllocated or RequestedToCapacityRatio instead.

The filter uses real requests (`pod.requests`, `node.requested`). The score uses the `counted` ones.

Source: kube-scheduler plugins/noderesources.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence

from pybernetes.primitives.memo import memoized
from pybernetes.rules.pod_resources import ALWAYS_SCORED, PODS, Amounts

from ..framework import SCORE_MAX, Change, NodeInfo, PodInfo, Rejection
from ..optional_methods import Excess
from ..pod_needs import needs_of
from ..settings.arguments import NodeResourcesFitArgs, Point

NAME = "NodeResourcesFit"
SHAPE_SCALE = SCORE_MAX // 10
"""The factor from a RequestedToCapacityRatio shape's scores, 0 to 10, to node scores."""

DeviceCounter = Callable[[str, NodeInfo], tuple[int, int]]
"""Returns the numbers of all and of allocated DRA devices that back a resource on a node."""


def no_devices(resource: str, node: NodeInfo) -> tuple[int, int]:
    return 0, 0


class NodeResourcesFit:
    """Rejects nodes with insufficient resources, and scores by the configured strategy."""

    name = NAME
    wakes_on = frozenset(
        {Change.NODE_ADDED, Change.NODE_ALLOCATABLE, Change.POD_REMOVED, Change.DEVICE_CLASS}
    )
    """The cluster changes after which a pod that this plugin has rejected is tried again."""

    def __init__(
        self,
        args: NodeResourcesFitArgs | None = None,
        ignored: frozenset[str] = frozenset(),
        devices: Container[str] = (),
        count_devices: DeviceCounter = no_devices,
    ) -> None:
        """`ignored` are additional resources that the filter skips.

        `devices` are extended resources that DRA can provide on nodes that do not advertise them.
        """
        self.devices = devices
        self._count_devices = count_devices
        args = args or NodeResourcesFitArgs()
        self._ignored = ignored | {*args.ignored_resources}
        self._ignored_groups = frozenset(args.ignored_resource_groups)
        self.strategy = args.scoring_strategy
        ratio = self.strategy.requested_to_capacity_ratio
        self._shape = None if ratio is None else ratio.shape
        """The curve from utilization to score, if the strategy is RequestedToCapacityRatio."""

    def filter(self, pod: PodInfo, node: NodeInfo) -> Rejection | None:
        """Return a rejection that lists every insufficient resource; None if the pod fits.

        Kubernetes: `Fit.Filter`.
        """
        reasons = tuple(self._shortage_reasons(pod, node))
        if not reasons:
            return None
        # If the pod would not fit even on the empty node, preemption cannot help.
        is_final = any(
            amount > node.allocatable.get(name, 0)
            for name, amount in pod.requests.items()
            if self._is_checked(name, node)
        )
        return Rejection(self.name, reasons, is_final=is_final)

    def score(self, pod: PodInfo, node: NodeInfo) -> int:
        """Return the weighted average of the resources' scores, 0 to 100.

        Kubernetes: `Fit.Score`, `leastResourceScorer`, `mostResourceScorer`,
        `requestedToCapacityRatioScorer`.
        """
        total = weight_sum = 0
        scored = scored_requests(pod)
        for resource in self.strategy.resources:
            requested = scored.get(resource.name, 0)
            if not (requested or resource.name in ALWAYS_SCORED):
                continue
            allocatable = node.allocatable.get(resource.name)
            used = node.counted.get(resource.name, 0)
            if not allocatable:  # DRA devices may provide the resource instead
                allocatable, used = self._count_devices(resource.name, node)
            if not allocatable:
                continue
            used = min(used + requested, allocatable)
            score = self._score_resource(used, allocatable)
            if score or self._shape is None:  # RequestedToCapacityRatio leaves out zero scores
                total += score * resource.weight
                weight_sum += resource.weight
        if not weight_sum:
            return 0
        if self._shape is None:
            return total // weight_sum
        return (2 * total + weight_sum) // (2 * weight_sum)  # rounds to the nearest integer

    def _score_resource(self, used: int, allocatable: int) -> int:
        """Return the score for one resource's usage with the pod added.

        Kubernetes: `leastRequestedScore`, `mostRequestedScore`.
        """
        if self._shape is not None:
            return interpolate(self._shape, used * SCORE_MAX // allocatable)
        is_packing = self.strategy.type == "MostAllocated"
        return (used if is_packing else allocatable - used) * SCORE_MAX // allocatable

    def _shortage_reasons(self, pod: PodInfo, node: NodeInfo) -> Iterator[str]:
        """Yield a reason for each resource that the node lacks. Kubernetes: `fitsRequest`."""
        if len(node.pods) + 1 > node.allocatable.get(PODS, 0):
            yield _reason(PODS)
        for name, amount in pod.requests.items():
            free = node.allocatable.get(name, 0) - node.requested.get(name, 0)
            if amount > free and amount > 0 and self._is_checked(name, node):
                yield _reason(name)

    def excesses(
        self, pod: PodInfo, node: NodeInfo, lower_priority_pods: Sequence[PodInfo]
    ) -> Iterator[Excess]:
        """For preemption, yield each insufficient resource and the amount that victims must free.

        Each comes with a function that tells how much of it the eviction of another pod would free.
        """
        missing = len(node.pods) + 1 - node.allocatable.get(PODS, 0)
        if missing > 0:
            yield Excess(
                _insufficient(PODS), missing, lambda other: 1, is_reported_with_others=True
            )
        for name, amount in pod.requests.items():
            missing = amount + node.requested.get(name, 0) - node.allocatable.get(name, 0)
            if missing > 0 and amount > 0 and self._is_checked(name, node):
                yield Excess(
                    _insufficient(name),
                    missing,
                    _request_getter(name),
                    is_reported_with_others=True,
                )

    def _is_checked(self, name: str, node: NodeInfo) -> bool:
        """Whether the filter checks this resource on this node."""
        if not node.allocatable.get(name) and name in self.devices:
            return False
        return not self.ignores(name)

    def ignores(self, name: str) -> bool:
        """Whether the filter ignores a resource; only extended resources can be ignored."""
        group, slash, _ = name.partition("/")
        is_extended = bool(slash) and not group.endswith("kubernetes.io")
        return is_extended and (name in self._ignored or group in self._ignored_groups)

    def normalise(self, scores: Mapping[str, int]) -> Mapping[str, int]:
        return scores


def scored_requests(pod: PodInfo) -> Amounts:
    """Return the requests to score with. As in Kubernetes, pod-level requests are left out."""
    spec = pod.pod.spec
    return pod.counted if spec.resources is None else needs_of(spec).counted_of_containers


def _reason(resource: str) -> str:
    return "Too many pods" if resource == PODS else f"Insufficient {resource}"


@memoized
def _insufficient(resource: str) -> Rejection:
    return Rejection(NAME, (_reason(resource),))


@memoized
def _request_getter(resource: str) -> Callable[[PodInfo], int]:
    return lambda other: other.requests.get(resource, 0)


def interpolate(shape: Sequence[Point], used_percent: int) -> int:
    """Return the score for a utilization percentage, interpolated linearly on the shape.

    Kubernetes: `BuildBrokenLinearFunction`.
    """
    previous = shape[0]
    for point in shape:
        if used_percent <= point.utilization:
            rise = point.score - previous.score
            run = point.utilization - previous.utilization
            offset = rise * SHAPE_SCALE * (used_percent - previous.utilization)
            return previous.score * SHAPE_SCALE + (int(offset / run) if run else 0)
        previous = point
    return previous.score * SHAPE_SCALE
