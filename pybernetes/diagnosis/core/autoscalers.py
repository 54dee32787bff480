"""The rules of `pybernetes why` for HPAs that cannot find their target or its metrics."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any, Final

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.core_v1 import PodSpec

from . import steps
from .findings import WARNING, Ref
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    Cause,
    Inquiry,
    creation_time,
    find_condition,
    last_transition,
)
from .snapshot import BY_KIND, WORKLOADS, template_of

METRICS_GRACE: Final = timedelta(minutes=1)
"""How long missing CPU and memory metrics are tolerated, since new pods have none at first."""


def target_of(hpa: HorizontalPodAutoscaler) -> Ref | None:
    """Return an HPA's target, if it is a workload of a kind that the rules read."""
    target = hpa.spec.scale_target_ref
    kind = BY_KIND.get((target.api_version, target.kind))
    if kind is None or kind not in WORKLOADS:
        return None
    return Ref.to(kind.resource, hpa.metadata.namespace, target.name)


def check(inquiry: Inquiry, hpa: HorizontalPodAutoscaler) -> Iterator[Cause]:
    """Yield why an HPA cannot scale. One whose target is scaled to zero is healthy."""
    ref = Ref.of(hpa)
    target = target_of(hpa)
    report_after = creation_time(hpa) + APPLY_GRACE
    workload = inquiry.snapshot.find(target) if target else None
    missing_request = _missing_request(inquiry, hpa, workload) if workload else None
    able_to_scale = find_condition(hpa, "AbleToScale")
    scaling_active = find_condition(hpa, "ScalingActive")
    if target and workload is None and inquiry.snapshot.is_known_missing(target):
        summary = f"{target.title}, the target of an HPA, does not exist."
        advice = f"Create the {target.kind}, or correct scaleTargetRef"
        next_steps = steps.kubectl(advice, "edit", ref)
        yield Cause(
            reason="ScaleTargetNotFound",
            summary=summary,
            chain=(ref, target),
            next_steps=next_steps,
            report_after=report_after,
        )
    elif target and missing_request:
        container, resource = missing_request
        summary = (
            f'HPA "{ref.name}" cannot compute utilization: container "{container}" has no'
            f" {resource} request."
        )
        amount = f"--requests={resource}={'100m' if resource == 'cpu' else '128Mi'}"
        advice = f"Give the container a {resource} request; the amount is an example"
        next_steps = steps.kubectl(advice, "set resources", target, "-c", container, amount)
        yield Cause(
            reason="MissingResourceRequest",
            summary=summary,
            chain=(ref, target),
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )
    elif able_to_scale is not None and able_to_scale.status == "False":
        # The target may have been created since the HPA controller failed to find it.
        is_outdated = workload is not None and able_to_scale.message.endswith("not found")
        if not is_outdated:
            summary = f'HPA "{ref.name}" cannot scale its target.'
            report_after = last_transition(able_to_scale) + CONTROLLER_GRACE
            next_steps = steps.kubectl("Check the HPA's conditions and events", "describe", ref)
            yield Cause(
                reason=able_to_scale.reason,
                summary=summary,
                chain=(ref,),
                evidence=[able_to_scale.message],
                next_steps=next_steps,
                report_after=report_after,
            )
    elif (
        scaling_active is not None
        and scaling_active.status == "False"
        and scaling_active.reason != "ScalingDisabled"
    ):
        yield _explain_missing_metrics(hpa, scaling_active, is_target_known=workload is not None)


def _explain_missing_metrics(
    hpa: HorizontalPodAutoscaler, scaling_active: Any, *, is_target_known: bool
) -> Cause:
    """Return the cause for an HPA whose ScalingActive condition is False."""
    ref = Ref.of(hpa)
    is_resource_metric = scaling_active.reason.endswith("ResourceMetric")
    # A missing request does not resolve itself, so it does not get METRICS_GRACE. If the target is
    # in the snapshot, the caller has checked its requests. Otherwise, the only evidence is the
    # condition's message, which is worded as in Kubernetes.
    lacks_request = not is_target_known and "missing request" in scaling_active.message
    grace = METRICS_GRACE if is_resource_metric and not lacks_request else CONTROLLER_GRACE
    advice = "Check the HPA's metrics and the API that serves them"
    return Cause(
        reason=scaling_active.reason,
        summary=f'HPA "{ref.name}" cannot read its metrics.',
        chain=(ref,),
        evidence=[scaling_active.message],
        next_steps=steps.kubectl(advice, "describe", ref),
        severity=WARNING,
        report_after=last_transition(scaling_active) + grace,
        fallback_for=target_of(hpa) if is_resource_metric else None,
    )


def _missing_request(
    inquiry: Inquiry, hpa: HorizontalPodAutoscaler, workload: Any
) -> tuple[str, str] | None:
    """Return a container and a resource that lack the request that the HPA needs, or None.

    The request must be missing from a running pod too, since admission may add requests.
    """
    template = template_of(workload)
    pods = inquiry.snapshot.selected_by(hpa.metadata.namespace, template.metadata.labels)
    running_pod = next((pod for pod in pods if pod.status.phase == "Running"), None)
    if running_pod is None:
        return None
    for metric in hpa.spec.metrics:
        source = metric.resource or metric.container_resource
        if source is None or source.target.average_utilization is None:
            continue
        only_container = metric.container_resource.container if metric.container_resource else ""
        in_template = _containers_without_request(template.spec, source.name, only_container)
        in_pod = _containers_without_request(running_pod.spec, source.name, only_container)
        if names := in_template & in_pod:
            return min(names), source.name
    return None


def _containers_without_request(spec: PodSpec, resource: str, only_container: str) -> set[str]:
    """Return the names of the containers and sidecars that do not request a resource.

    If `only_container` is empty, all containers count, and a pod-level request covers them.
    """
    if not only_container and spec.resources and resource in spec.resources.requests:
        return set()
    sidecars = (
        container for container in spec.init_containers if container.restart_policy == "Always"
    )
    return {
        container.name
        for container in (*spec.containers, *sidecars)
        if only_container in ("", container.name) and resource not in container.resources.requests
    }
