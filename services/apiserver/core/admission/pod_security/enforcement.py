"""Evaluates a namespace's Pod Security policy on a pod, a pod template, or existing pods.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/admission/admission.go.
"""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import field

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees
from ...rules import checks
from . import evaluate
from .levels import Level, Policy
from .parts import Finding

_ViolationsByLevel = Mapping[Level, Sequence[Finding]]


@dataclass(slots=True)
class Verdict:
    """The Pod Security result for one pod or pod template."""

    refusal: str = ""
    """The message with which the pod is denied, or "" if it is allowed."""
    warning: str = ""
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations."""


def evaluate_pod(pod: Json, policy: Policy, label_errors: Sequence[Cause]) -> Verdict:
    """Evaluate a pod in all three modes. `label_errors` are those of the namespace's labels."""
    violations = _violations_by_level(pod, (policy.audit, policy.warn, policy.enforce))
    verdict = Verdict()
    _annotate_label_errors(verdict, label_errors)
    verdict.annotations["enforce-policy"] = str(policy.enforce)
    if violations[policy.enforce]:
        verdict.refusal = f"violates {_describe(policy.enforce, violations)}"
    _audit_and_warn(verdict, policy, violations)
    return verdict


def evaluate_template(template: Json, policy: Policy, label_errors: Sequence[Cause]) -> Verdict:
    """Evaluate a pod template for audit and warn. A template is never denied; its pods may be."""
    violations = _violations_by_level(template, (policy.audit, policy.warn))
    verdict = Verdict()
    _annotate_label_errors(verdict, label_errors)
    _audit_and_warn(verdict, policy, violations)
    return verdict


def _violations_by_level(pod: Json, levels: Iterable[Level]) -> _ViolationsByLevel:
    """Evaluate a pod or a template once for each distinct level."""
    metadata = trees.dict_at(pod, "metadata")
    spec = trees.dict_at(pod, "spec")
    return {level: evaluate.findings(level, metadata, spec) for level in dict.fromkeys(levels)}


def _annotate_label_errors(verdict: Verdict, label_errors: Sequence[Cause]) -> None:
    if label_errors:
        messages = [f"{error.field}: {error.message}" for error in label_errors]
        verdict.annotations["error"] = f"Failed to parse policy: {checks.aggregate(messages)}"


def _audit_and_warn(verdict: Verdict, policy: Policy, violations: _ViolationsByLevel) -> None:
    """Add the audit annotation to a verdict, and the warning unless the pod is denied anyway."""
    if violations[policy.audit]:
        description = _describe(policy.audit, violations)
        verdict.annotations["audit-violations"] = f"would violate {description}"
    if violations[policy.warn] and not verdict.refusal:
        verdict.warning = f"would violate {_describe(policy.warn, violations)}"


def _describe(level: Level, violations: _ViolationsByLevel) -> str:
    """Return the part of a message that names a level and lists its violations."""
    listed = ", ".join(map(str, violations[level]))
    return f'PodSecurity "{level}": {listed}'


def changes_images(new: Json | None, old: Json | None) -> bool:
    """Return whether a pod update changes a container's image, or adds a container.

    Only such updates are evaluated. So a pod that is older than the policy can still have its
    labels or finalizers changed. Kubernetes: `isSignificantPodUpdate`.
    """
    for path in ("spec.containers", "spec.initContainers"):
        new_images = [container.get("image") for container in trees.list_at(new, path)]
        old_images = [container.get("image") for container in trees.list_at(old, path)]
        if new_images != old_images:
            return True
    old_image_by_name = {
        container.get("name"): container.get("image")
        for container in trees.list_at(old, "spec.ephemeralContainers")
    }
    for container in trees.list_at(new, "spec.ephemeralContainers"):
        old_image = old_image_by_name.get(container.get("name"), "")  # an added one had no image
        if container.get("image") != old_image:
            return True
    return False


def prioritize_pods(pods: Iterable[Json]) -> list[Json]:
    """Order pods so that one pod per controller comes first, followed by the remaining replicas.

    The check of a namespace's existing pods has a limit in count and time. Replicas tend to have
    the same violations, so they are the best pods to leave unchecked.
    """
    representatives = list[Json]()
    replicas = list[Json]()
    seen_controller_uids = set[str]()
    for pod in pods:
        controller_uid = _controller_uid(pod)
        if controller_uid is None:
            representatives.append(pod)
        elif controller_uid in seen_controller_uids:
            replicas.append(pod)
        else:
            representatives.append(pod)
            seen_controller_uids.add(controller_uid)
    return representatives + replicas


def _controller_uid(pod: Json) -> str | None:
    """Return the UID of the pod's controller, or None if it has no controller."""
    for owner in trees.list_at(pod, "metadata.ownerReferences"):
        if owner.get("controller"):
            return owner.get("uid") or ""
    return None


class ExistingPodsCheck:
    """Collects the violations of a new enforce level among a namespace's existing pods."""

    def __init__(self, namespace: str, level: Level) -> None:
        self._namespace = namespace
        self._level = level
        self._pod_count_by_reasons: Counter[str] = Counter()
        self._example_pod_by_reasons: dict[str, str] = {}

    def check(self, pod: Json) -> None:
        """Evaluate one pod and record its violations."""
        spec = trees.dict_at(pod, "spec")
        violations = evaluate.findings(self._level, trees.dict_at(pod, "metadata"), spec)
        if violations:
            reasons = ", ".join(violation.reason for violation in violations)
            name = trees.name_of(pod)
            self._pod_count_by_reasons[reasons] += 1
            example_so_far = self._example_pod_by_reasons.get(reasons, name)
            self._example_pod_by_reasons[reasons] = min(name, example_so_far)

    def warnings(self, checked: int, total: int) -> list[str]:
        """Return the warnings after `checked` of `total` pods were evaluated."""
        messages = []
        if checked < total:
            messages.append(
                "new PodSecurity enforce level only checked against the first "
                f"{checked} of {total} existing pods"
            )
        if self._pod_count_by_reasons:
            messages.append(
                f'existing pods in namespace "{self._namespace}" violate the new PodSecurity '
                f'enforce level "{self._level}"'
            )
        return messages + sorted(
            f"{self._example_pod_by_reasons[reasons]}{_other_pods_suffix(count - 1)}: {reasons}"
            for reasons, count in self._pod_count_by_reasons.items()
        )


def _other_pods_suffix(count: int) -> str:
    if not count:
        return ""
    return f" (and {count} other pod{'s' if count > 1 else ''})"
