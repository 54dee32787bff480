"""HPAs that cannot find their target or its metrics."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import Pod, PodSpec

from . import steps
from .findings import WARNING, Ref
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    condition,
    created,
    last_transition,
)
from .snapshot import BY_KIND, WORKLOADS, template_of

METRICS_GRACE: Final = timedelta(minutes=1)
"""New pods have no CPU and memory metrics at first."""


def target_of(hpa: HorizontalPodAutoscaler) -> Ref | None:
    """Return an HPA's target, if it is a workload of a kind that the rules read."""
    target = hpa.spec.scale_target_ref
    kind = BY_KIND.get((target.api_version, target.kind))
    is_workload = kind is not None and kind in WORKLOADS
    return (
        Ref.to(kind.resource, hpa.metadata.namespace, target.name) if kind and is_workload else None
    )


def check(inquiry: Inquiry, hpa: HorizontalPodAutoscaler) -> Iterator[Cause]:
    """Yield why an HPA cannot scale. One whose target is scaled to zero is healthy."""
    ref = Ref.of(hpa)
    target = target_of(hpa)
    due = created(hpa) + APPLY_GRACE
    workload = target and inquiry.snapshot.find(target)
    able = condition(hpa, "AbleToScale")
    active = condition(hpa, "ScalingActive")
    if target and workload is None and inquiry.snapshot.is_absent(target):
        summary = f"{target.title}, the target of an HPA, does not exist."
        step = steps.kubectl(f"Create the {target.kind}, or correct scaleTargetRef", "edit", ref)
        yield Cause("ScaleTargetNotFound", summary, (ref, target), (), step, due=due)
    elif target and workload and (missing := _missing_request(inquiry, hpa, workload)):
        container, resource = missing
        summary = (
            f'HPA "{ref.name}" cannot compute utilization: container "{container}" has no'
            f" {resource} request."
        )
        amount = f"--requests={resource}={'100m' if resource == 'cpu' else '128Mi'}"
        advice = f"Give the container a {resource} request; the amount is an example"
        step = steps.kubectl(advice, "set resources", target, "-c", container, amount)
        yield Cause("MissingResourceRequest", summary, (ref, target), (), step, WARNING, due)
    elif able is not None and able.status == "False":
        if not (workload and able.message.endswith("not found")):
            summary = f'HPA "{ref.name}" cannot scale its target.'
            due = last_transition(able) + CONTROLLER_GRACE
            step = steps.kubectl("Check the HPA's conditions and events", "describe", ref)
            yield Cause(able.reason, summary, (ref,), [able.message], step, due=due)
    elif active is not None and active.status == "False" and active.reason != "ScalingDisabled":
        is_resource = active.reason.endswith("ResourceMetric")
        is_early = is_resource and (workload or "missing request" not in active.message)
        due = last_transition(active) + (METRICS_GRACE if is_early else CONTROLLER_GRACE)
        summary = f'HPA "{ref.name}" cannot read its metrics.'
        evidence = [active.message]
        step = steps.kubectl(
            "Check the HPA's metrics and the API that serves them", "describe", ref
        )
        unless = target if is_resource else None
        yield Cause(active.reason, summary, (ref,), evidence, step, WARNING, due, unless=unless)


def _missing_request(
    inquiry: Inquiry, hpa: HorizontalPodAutoscaler, workload: Any
) -> tuple[str, str] | None:
    """Return a container and resource without a request.

    A pod is checked, since admission may add requests.
    """
    template = template_of(workload)
    pods = inquiry.snapshot.selected_by(hpa.metadata.namespace, template.metadata.labels)
    pod: Pod | None = next((each for each in pods if each.status.phase == "Running"), None)
    for metric in hpa.spec.metrics if pod else ():
        source = metric.resource or metric.container_resource
        if pod and source is not None and source.target.average_utilization is not None:
            only = metric.container_resource.container if metric.container_resource else ""
            lacking = _lacking(template.spec, source.name, only)
            if names := lacking & _lacking(pod.spec, source.name, only):
                return min(names), source.name
    return None


def _lacking(spec: PodSpec, resource: str, only: str) -> set[str]:
    if not only and spec.resources and resource in spec.resources.requests:
        return set()
    sidecars = (each for each in spec.init_containers if each.restart_policy == "Always")
    return {
        each.name
        for each in (*spec.containers, *sidecars)
        if only in ("", each.name) and resource not in each.resources.requests
    }
