"""Evaluates a namespace's Pod Security policy on a pod, a pod template, or existing pods.

A `Policy` has a `Level`, such as `baseline:latest`, for each mode: enforce, audit and warn.
`trees.dict_at` and `trees.list_at` return the JSON object or list at a dotted path.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/admission/admission.go.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import field

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees
from ...rules import checks
from . import evaluate
from .levels import Level, Policy


@dataclass(slots=True)
class Verdict:
    """The Pod Security result for one pod."""

    refusal: str = ""
    """The message with which the pod is denied, or "" if it is allowed."""
    warning: str = ""
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations."""


def evaluate_pod(pod: Json, policy: Policy, faults: Sequence[Cause], *, is_pod: bool) -> Verdict:
    """Evaluate a pod or a pod template. Templates are never denied, only their pods are.

    `faults` are the errors in the namespace's Pod Security labels.
    """
    metadata = trees.dict_at(pod, "metadata")
    spec = trees.dict_at(pod, "spec")
    verdict = Verdict()
    if faults:
        errors = [f"{cause.field}: {cause.message}" for cause in faults]
        verdict.annotations["error"] = f"Failed to parse policy: {checks.aggregate(errors)}"
    violations_by_level = {
        level: _violations(level, metadata, spec) for level in (policy.audit, policy.warn)
    }
    if is_pod:
        verdict.annotations["enforce-policy"] = str(policy.enforce)
        # Reuse the violations found above if the enforce level is also the audit or warn level.
        violations = violations_by_level.get(policy.enforce)
        if not violations:
            violations = _violations(policy.enforce, metadata, spec)
        if violations:
            verdict.refusal = f'violates PodSecurity "{policy.enforce}": {violations}'
    if violations_by_level[policy.audit]:
        verdict.annotations["audit-violations"] = _would_violate(
            policy.audit, violations_by_level[policy.audit]
        )
    if violations_by_level[policy.warn] and not verdict.refusal:
        verdict.warning = _would_violate(policy.warn, violations_by_level[policy.warn])
    return verdict


def _violations(level: Level, metadata: Json, spec: Json) -> str:
    """Return the pod's violations of a level as one text, or "" if there are none."""
    return ", ".join(map(str, evaluate.findings(level, metadata, spec)))


def _would_violate(level: Level, violations: str) -> str:
    return f'would violate PodSecurity "{level}": {violations}'


def is_significant_update(new: Json | None, old: Json | None) -> bool:
    """Return whether an update must be evaluated: it changes an image or adds a container."""
    for path in ("spec.containers", "spec.initContainers"):
        new_images = [container.get("image") for container in trees.list_at(new, path)]
        old_images = [container.get("image") for container in trees.list_at(old, path)]
        if new_images != old_images:
            return True
    path = "spec.ephemeralContainers"
    old_image_by_name = {
        container.get("name"): container.get("image") for container in trees.list_at(old, path)
    }
    return any(
        old_image_by_name.get(container.get("name"), "") != container.get("image")
        for container in trees.list_at(new, path)
    )


def prioritize_pods(pods: Iterable[Json]) -> list[Json]:
    """Order pods so that one pod per controller comes first, followed by the remaining replicas."""
    representatives = list[Json]()
    replicas = list[Json]()
    seen_owners = set[str]()
    for pod in pods:
        references = trees.list_at(pod, "metadata.ownerReferences")
        owner = next((ref.get("uid") or "" for ref in references if ref.get("controller")), None)
        if owner is not None and owner in seen_owners:
            replicas.append(pod)
            continue
        representatives.append(pod)
        if owner is not None:
            seen_owners.add(owner)
    return representatives + replicas


class ExistingPodsCheck:
    """Collects the violations of a new enforce level among a namespace's existing pods."""

    def __init__(self, namespace: str, level: Level) -> None:
        self._namespace = namespace
        self._level = level
        self._counts: Counter[str] = Counter()
        self._examples: dict[str, str] = {}
        """An example pod name for each set of violations."""

    def check(self, pod: Json) -> None:
        """Evaluate one pod and record its violations."""
        spec = trees.dict_at(pod, "spec")
        findings = evaluate.findings(self._level, trees.dict_at(pod, "metadata"), spec)
        if findings:
            reasons = ", ".join(finding.reason for finding in findings)
            name = trees.name_of(pod)
            self._counts[reasons] += 1
            self._examples[reasons] = min(name, self._examples.get(reasons, name))

    def warnings(self, checked: int, total: int) -> list[str]:
        """Return the warnings after `checked` of `total` pods were evaluated."""
        messages = []
        if checked < total:
            messages.append(
                "new PodSecurity enforce level only checked against the first "
                f"{checked} of {total} existing pods"
            )
        if self._counts:
            messages.append(
                f'existing pods in namespace "{self._namespace}" violate the new PodSecurity '
                f'enforce level "{self._level}"'
            )
        return messages + sorted(
            f"{self._examples[reasons]}{_other_pods_suffix(count - 1)}: {reasons}"
            for reasons, count in self._counts.items()
        )


def _other_pods_suffix(count: int) -> str:
    if not count:
        return ""
    return f" (and {count} other pod{'s' if count > 1 else ''})"
