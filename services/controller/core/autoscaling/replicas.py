"""The HPA replica calculator: the desired replicas for one metric.

The formula is `ceil(replicas * measured / wanted)`. Care is for pods that have not been measured or
are not ready yet: they are taken to use whatever makes the change smaller, never its opposite.
Source: Kubernetes pkg/controller/podautoscaler/replica_calculator.go, metrics/utilization.go.
"""

import math
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Protocol

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery import quantity
from pybernetes.machinery.dataclass import dataclass

from .. import pods

REPLICAS_MAX = 2**31 - 1
VALUE_MAX = 2**63 - 1


class Unmeasured(Exception):
    """There is no answer; the text says why, in Kubernetes' words."""


@dataclass(frozen=True, slots=True)
class Sample:
    """What was measured of one pod."""

    milli: int
    """Thousandths, of a core or of whatever it is."""
    at: datetime
    window_s: float


Samples = Mapping[str, Sample]
"""By the names of pods."""


@dataclass(frozen=True, slots=True)
class Tolerance:
    """How far off a measurement may be, as a share, before anything happens."""

    down: float
    up: float

    def holds(self, ratio: float) -> bool:
        """Whether measured / wanted is near enough to one."""
        return 1.0 - self.down <= ratio <= 1.0 + self.up


@dataclass(frozen=True, slots=True)
class ReadinessDelays:
    """How long the processor time of a young pod says little."""

    cpu_initialization_s: float
    initial_readiness_delay_s: float


@dataclass(frozen=True, slots=True)
class Counted:
    """The pods of a target, by how much is known of them."""

    samples: Samples
    """Of those that count."""
    ready: int
    unready: frozenset[str]
    missing: frozenset[str]
    """They run, but nobody measured them."""


class Gauge(Protocol):
    """Compares what was measured with what is wanted."""

    def ratio(self, milli: Mapping[str, int]) -> float:
        """Return measured / wanted. Raises Unmeasured."""
        ...

    def full(self, pod: str) -> int:
        """Return what a pod is taken to use that nobody measured, when others use little."""
        ...


@dataclass(frozen=True, slots=True)
class Average:
    """So much for each pod."""

    target_milli: int

    def ratio(self, milli: Mapping[str, int]) -> float:
        """Return measured / wanted."""
        return self.average(milli) / self.target_milli

    def full(self, pod: str) -> int:
        """Return what is wanted."""
        return self.target_milli

    @staticmethod
    def average(milli: Mapping[str, int]) -> int:
        """Return what a pod uses, on average."""
        return sum(milli.values()) // len(milli)


@dataclass(frozen=True, slots=True)
class Utilization:
    """A share of what the pods request."""

    target_percent: int
    requests_milli: Mapping[str, int]

    def ratio(self, milli: Mapping[str, int]) -> float:
        """Return measured / wanted. Raises Unmeasured."""
        return self.percent(milli) / self.target_percent

    def full(self, pod: str) -> int:
        """Return all that the pod requests, or more if that is wanted."""
        return self.requests_milli[pod] * max(100, self.target_percent) // 100

    def percent(self, milli: Mapping[str, int]) -> int:
        """Return what the pods use of what they request. Raises Unmeasured."""
        known = [pod for pod in milli if pod in self.requests_milli]
        requested = sum(self.requests_milli[pod] for pod in known)
        if not requested:
            raise Unmeasured("no metrics returned matched known pods")
        return sum(milli[pod] for pod in known) * 100 // requested


def count(
    found: Sequence[Pod], samples: Samples, resource: str, patience: ReadinessDelays, now: datetime
) -> Counted:
    """Tell the pods that can be judged from the others. Raises Unmeasured if there is none."""
    if not found:
        raise Unmeasured("no pods returned by selector while calculating replica count")
    ready = 0
    unready, missing, ignored = set[str](), set[str](), set[str]()
    for pod in found:
        name = pod.metadata.name
        sample = samples.get(name)
        if pod.metadata.deletion_timestamp is not None or pod.status.phase == "Failed":
            ignored.add(name)
        elif pod.status.phase == "Pending":
            unready.add(name)
        elif sample is None:
            missing.add(name)
        elif resource == "cpu" and _is_starting(pod, sample, patience, now):
            unready.add(name)
        else:
            ready += 1
    kept = {pod: sample for pod, sample in samples.items() if pod not in unready | ignored}
    if not kept:
        raise Unmeasured("did not receive metrics for targeted pods (pods might be unready)")
    return Counted(kept, ready, frozenset(unready), frozenset(missing))


def _is_starting(pod: Pod, sample: Sample, patience: ReadinessDelays, now: datetime) -> bool:
    """Whether what the pod uses is still what its start takes."""
    ready, started = pods.condition(pod, "Ready"), pod.status.start_time
    if ready is None or started is None:
        return True
    is_unready = ready.status == "False"
    since = ready.last_transition_time or started
    if started + timedelta(seconds=patience.cpu_initialization_s) > now:
        return is_unready or sample.at < since + timedelta(seconds=sample.window_s)
    return is_unready and started + timedelta(seconds=patience.initial_readiness_delay_s) > since


def for_pods(current: int, counted: Counted, gauge: Gauge, tolerance: Tolerance) -> int:
    """Return how many replicas would use as much each as is wanted. Raises Unmeasured."""
    milli = {pod: sample.milli for pod, sample in counted.samples.items()}
    ratio = gauge.ratio(milli)
    waits_for_unready = bool(counted.unready) and ratio > 1.0
    if not waits_for_unready and not counted.missing:
        return current if tolerance.holds(ratio) else _ceil(ratio * counted.ready)
    if ratio < 1.0:
        milli |= {pod: gauge.full(pod) for pod in counted.missing}
    elif ratio > 1.0:
        milli |= dict.fromkeys(counted.missing, 0)
    if waits_for_unready:
        milli |= dict.fromkeys(counted.unready, 0)
    careful = gauge.ratio(milli)
    if tolerance.holds(careful) or (ratio - 1.0) * (careful - 1.0) < 0:
        return current
    wanted = _ceil(careful * len(milli))
    turns_around = (careful < 1.0 and wanted > current) or (careful > 1.0 and wanted < current)
    return current if turns_around else wanted


def for_value(current: int, found: Sequence[Pod], ratio: float, tolerance: Tolerance) -> int:
    """Return how many replicas bring one number of all of them to what is wanted.

    Raises Unmeasured.
    """
    if current == 0:
        return _ceil(ratio)
    if tolerance.holds(ratio):
        return current
    if not found:
        text = "no pods returned by selector while calculating replica count"
        raise Unmeasured(f"unable to calculate ready pods: {text}")
    ready = sum(pod.status.phase == "Running" and pods.is_ready(pod) for pod in found)
    return _ceil(ratio * ready)


def for_share(running: int, total_milli: int, target_milli: int, tolerance: Tolerance) -> int:
    """Return how many replicas there must be for each to have a given share of one number."""
    if running and tolerance.holds(total_milli / (target_milli * running)):
        return running
    return _ceil(total_milli / target_milli)


def requests(found: Iterable[Pod], resource: str, container: str) -> dict[str, int]:
    """Return what each pod requests, or one container of it. Raises Unmeasured if one does not."""
    return {pod.metadata.name: _request(pod, resource, container) for pod in found}


def _request(pod: Pod, resource: str, container: str) -> int:
    name = pod.metadata.name
    whole = pod.spec.resources.requests if pod.spec.resources else {}
    if resource in whole and not container:
        return quantity.milli(whole[resource])
    chosen = [each for each in _running(pod) if container in ("", each.name)]
    if container and not chosen:
        raise Unmeasured(f"container {container} not found in Pod {name}")
    for each in chosen:
        if resource not in each.resources.requests:
            text = f"missing request for {resource} in container {each.name} of Pod {name}"
            raise Unmeasured(text)
    return sum(quantity.milli(each.resources.requests[resource]) for each in chosen)


def _running(pod: Pod) -> list[Container]:
    """Return the containers that run side by side: sidecars are among the init containers."""
    sidecars = [each for each in pod.spec.init_containers if each.restart_policy == "Always"]
    return [*pod.spec.containers, *sidecars]


def _ceil(replicas: float) -> int:
    return min(math.ceil(replicas), REPLICAS_MAX)
