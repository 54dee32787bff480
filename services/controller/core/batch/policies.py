"""A Job's podFailurePolicy and successPolicy.

Source: Kubernetes pkg/controller/job (pod_failure_policy.go, success_policy.go).
"""

from pybernetes.api.batch_v1 import (
    JobSpec,
    PodFailurePolicy,
    PodFailurePolicyOnExitCodesRequirement,
    PodFailurePolicyRule,
    SuccessPolicyRule,
)
from pybernetes.api.core_v1 import ContainerStatus, Pod
from pybernetes.primitives.dataclass import dataclass

from . import indexes
from .indexes import Ranges


@dataclass(frozen=True, slots=True)
class Failure:
    """The podFailurePolicy result for one failed pod."""

    action: str = "Count"
    message: str = ""
    """The Job's failure message, if the action is FailJob."""

    @property
    def is_counted(self) -> bool:
        """Whether the failure counts towards the backoff limit."""
        return self.action != "Ignore"


def match_failure_policy(policy: PodFailurePolicy | None, pod: Pod) -> Failure:
    """Return the result of the first matching rule; the default action is Count.

    Kubernetes: `matchPodFailurePolicy`.
    """
    for number, rule in enumerate(policy.rules if policy else ()):
        if description := _describe_match(rule, pod):
            message = f"{description} matching {rule.action} rule at index {number}"
            return Failure(rule.action, message if rule.action == "FailJob" else "")
    return Failure()


def _describe_match(rule: PodFailurePolicyRule, pod: Pod) -> str:
    """Describe how the rule matches the pod; empty if it does not match."""
    name = f"{pod.metadata.namespace}/{pod.metadata.name}"
    if rule.on_exit_codes is not None:
        statuses = (*pod.status.container_statuses, *pod.status.init_container_statuses)
        for status in statuses:
            code = _exit_code(status)
            if code and _matches_exit_code(rule.on_exit_codes, status.name, code):
                return f"Container {status.name} for pod {name} failed with exit code {code}"
        return ""
    patterns = {(pattern.type, pattern.status) for pattern in rule.on_pod_conditions}
    for condition in pod.status.conditions:
        if (condition.type, condition.status) in patterns:
            return f"Pod {name} has condition {condition.type}"
    return ""


def _exit_code(status: ContainerStatus) -> int:
    terminated = status.state.terminated
    return 0 if terminated is None else terminated.exit_code


def _matches_exit_code(
    requirement: PodFailurePolicyOnExitCodesRequirement, container: str, code: int
) -> bool:
    if requirement.container_name not in (None, container):
        return False
    if requirement.operator == "In":
        return code in requirement.values
    return code not in requirement.values


def match_success_policy(spec: JobSpec, succeeded: Ranges) -> str:
    """Describe which successPolicy rule is met; empty if none is.

    `succeeded` has the succeeded indexes as (first, last) pairs: "1-3,7" is `((1, 3), (7, 7))`.

    Kubernetes: `matchSuccessPolicy`.
    """
    if spec.success_policy is None or not succeeded:
        return ""
    for number, rule in enumerate(spec.success_policy.rules):
        if _is_met(rule, succeeded, spec.completions or 0):
            return f"Matched rules at index {number}"
    return ""


def _is_met(rule: SuccessPolicyRule, succeeded: Ranges, completions: int) -> bool:
    count = rule.succeeded_count
    if rule.succeeded_indexes is None:
        return count is not None and indexes.total(succeeded) >= count
    required = indexes.parse(rule.succeeded_indexes, completions)
    if not required:
        return False
    common_count = indexes.common(required, succeeded)
    return common_count == indexes.total(required) or (count is not None and common_count >= count)
