"""Evaluates a namespace's Pod Security policy on a pod, a pod template, or existing pods.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/admission/admission.go.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import field

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ... import trees
from . import evaluate
from .levels import Level, Policy


@dataclass(slots=True)
class Verdict:
    """The Pod Security result for one pod."""

    refusal: str = ""
    warning: str = ""
    annotations: dict[str, str] = field(default_factory=dict)
    """Audit annotations."""


def evaluate_pod(pod: Json, policy: Policy, faults: Sequence[Cause], *, is_pod: bool) -> Verdict:
    """Evaluate a pod or a pod template. Templates are never denied, only their pods are."""
    metadata = trees.members(pod, "metadata")
    spec = trees.members(pod, "spec")
    verdict = Verdict()
    if faults:
        errors = [f"{cause.field}: {cause.message}" for cause in faults]
        text = errors[0] if len(errors) == 1 else f"[{', '.join(errors)}]"
        verdict.annotations["error"] = f"Failed to parse policy: {text}"
    violations_by_level = {
        level: _violations(level, metadata, spec) for level in (policy.audit, policy.warn)
    }
    if is_pod:
        verdict.annotations["enforce-policy"] = str(policy.enforce)
        if violations := violations_by_level.get(policy.enforce) or _violations(
            policy.enforce, metadata, spec
        ):
            verdict.refusal = f'violates PodSecurity "{policy.enforce}": {violations}'
    if violations_by_level[policy.audit]:
        verdict.annotations["audit-violations"] = _would_violate(
            policy.audit, violations_by_level[policy.audit]
        )
    if violations_by_level[policy.warn] and not verdict.refusal:
        verdict.warning = _would_violate(policy.warn, violations_by_level[policy.warn])
    return verdict


def _violations(level: Level, metadata: Json, spec: Json) -> str:
    return ", ".join(map(str, evaluate.findings(level, metadata, spec)))


def _would_violate(level: Level, violations: str) -> str:
    return f'would violate PodSecurity "{level}": {violations}'


def is_significant_update(new: Json | None, old: Json | None) -> bool:
    """Return whether an update needs re-evaluation: it changes images or the number of
    containers.
    """
    for part in ("containers", "initContainers"):
        images = [
            [each.get("image") for each in trees.items(tree, f"spec.{part}")] for tree in (new, old)
        ]
        if images[0] != images[1]:
            return True
    path = "spec.ephemeralContainers"
    before = {each.get("name"): each.get("image") for each in trees.items(old, path)}
    return any(
        before.get(each.get("name"), "") != each.get("image") for each in trees.items(new, path)
    )


def prioritize_pods(pods: Iterable[Json]) -> list[Json]:
    """Order pods so that one pod per controller comes first, followed by the remaining replicas."""
    first = list[Json]()
    others = list[Json]()
    owners = set[str]()
    for pod in pods:
        references = trees.items(pod, "metadata.ownerReferences")
        owner = next((each.get("uid") or "" for each in references if each.get("controller")), None)
        if owner is not None and owner in owners:
            others.append(pod)
            continue
        first.append(pod)
        if owner is not None:
            owners.add(owner)
    return first + others


class ExistingPodsCheck:
    """Collects the violations of a new enforce level among a namespace's existing pods."""

    def __init__(self, namespace: str, level: Level) -> None:
        self._namespace = namespace
        self._level = level
        self._counts: Counter[str] = Counter()
        self._first: dict[str, str] = {}
        """An example pod name for each set of violations."""

    def check(self, pod: Json) -> None:
        """Evaluate one pod and record its violations."""
        spec = trees.members(pod, "spec")
        findings = evaluate.findings(self._level, trees.members(pod, "metadata"), spec)
        if findings:
            reasons = ", ".join(each.reason for each in findings)
            name = trees.name_of(pod)
            self._counts[reasons] += 1
            self._first[reasons] = min(name, self._first.get(reasons, name))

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
            f"{self._first[reasons]}{_other_pods_suffix(count - 1)}: {reasons}"
            for reasons, count in self._counts.items()
        )


def _other_pods_suffix(count: int) -> str:
    if not count:
        return ""
    return f" (and {count} other pod{'s' if count > 1 else ''})"
