"""Builds steps: the pieces of advice of `pybernetes why`, usually with a command to paste.

A step also records which field its command changes, and what the command deletes or interrupts (its
*harm*). The rules build commands only with this module and `changes.py`, and never run them.
`managers.choose` then decides which steps are shown for a finding, and in which order.
"""

import shlex
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.machinery.host_restrictions import RESTART, Restriction

from .findings import Finding, HostFix, Ref

Field = tuple[str, ...]
"""The path of a field in an object."""

SPEC: Final = ("spec",)
CONTAINERS: Final[Field] = ("spec", "template", "spec", "containers")
REPLICAS: Final = ("spec", "replicas")
PAUSED: Final = ("spec", "paused")
SUSPEND: Final = ("spec", "suspend")
GATES: Final = ("spec", "schedulingGates")

ROLLS_PODS: Final = "replaces the {kind}'s pods"
_READ_ONLY_VERBS: Final = ("describe", "get", "logs")
_FIELD_AND_HARM_BY_VERB: Final[dict[str, tuple[Field, str]]] = {
    "rollout resume": (PAUSED, ROLLS_PODS),
    "rollout undo": (CONTAINERS, ROLLS_PODS),
    "scale": (REPLICAS, ""),
    "set resources": (CONTAINERS, ROLLS_PODS),
    "set selector": (("spec", "selector"), ""),
    "uncordon": (("spec", "unschedulable"), ""),
}
_BUILT_IN_GROUPS: Final = (
    "",
    "apps",
    "batch",
    "autoscaling",
    "networking.k8s.io",
    "storage.k8s.io",
)
"""The API groups whose objects a command names by kind alone, as in `deployment/web`."""


class Step(NamedTuple):
    """One thing that a user can do."""

    advice: str
    """An imperative sentence without its final period."""
    command: str = ""
    target: Ref | None = None
    """The object that is changed, if a controller could undo that."""
    field: Field = SPEC
    """The field of `target` that the step changes."""
    harm: str = ""
    """What is deleted or interrupted, as the rest of a sentence that starts with "This"."""
    host_fix: HostFix | None = None
    """Set if the command lifts a restriction of the node's host."""

    def __str__(self) -> str:
        sentences = [self.advice] if self.advice else []
        if self.harm:
            sentences.append(f"This {self.harm}")
        text = ". ".join(sentences)
        if not self.command:
            return f"{text}."
        return f"{text}: {self.command}" if text else self.command


Steps = tuple[Step, ...]
"""Alternative steps, the most likely fix first.

The functions below return one step in a tuple, so that callers can join alternatives with `+`.
"""


def advise(advice: str, target: Ref | None = None, harm: str = "") -> Steps:
    """Return advice without a command."""
    return (Step(advice, target=target, harm=harm),)


def kubectl(advice: str, verb: str, ref: Ref, *arguments: str, field: Field = SPEC) -> Steps:
    """Return advice with a kubectl command about one object.

    `field` is the field that the command changes, unless the verb implies one or only reads.
    """
    field, harm = _FIELD_AND_HARM_BY_VERB.get(verb, (field, ""))
    target = None if verb in _READ_ONLY_VERBS else ref
    command = kubectl_command(verb, ref, *arguments)
    return (Step(advice, command, target=target, field=field, harm=harm.format(kind=ref.kind)),)


def kubectl_get(advice: str, namespace: str, *arguments: str) -> Steps:
    """Return advice with a command that lists objects."""
    return (Step(advice, _command(namespace, "get", *arguments)),)


def kubectl_create(advice: str, namespace: str, *arguments: str, manifest: str = "") -> Steps:
    """Return advice with a command that creates a missing object."""
    if manifest:
        return (Step(advice, f"echo {shlex.quote(manifest)} | kubectl create -f -"),)
    return (Step(advice, _command(namespace, "create", *arguments)),)


def on_host(advice: str, command: str) -> Steps:
    """Return advice with a command of `pybernetes` or of the host."""
    harm = "restarts the cluster and all pods" if RESTART in command else ""
    return (Step(advice, command, harm=harm),)


def lift_restriction(advice: str, restriction: Restriction) -> Steps:
    """Return advice with the fix for a host that does not let a node use Linux namespaces."""
    (step,) = on_host(advice, restriction.fix)
    return (step._replace(host_fix=HostFix(advice, restriction)),)


def with_cause(finding: Finding, cause: str, steps: Steps) -> Finding:
    """Return a finding with a cause added to its evidence, and with its steps replaced."""
    return replace(
        finding,
        evidence=(*finding.evidence, cause),
        steps=tuple(map(str, steps)),
        host_fix=steps[0].host_fix if steps else None,
    )


def kubectl_command(verb: str, ref: Ref, *arguments: str) -> str:
    """Return a kubectl command about one object, quoted for a shell."""
    _, _, group = ref.resource.partition(".")  # such as `deployments.apps`
    kind = ref.kind.lower() if group in _BUILT_IN_GROUPS else ref.resource
    return _command(ref.namespace, *verb.split(), f"{kind}/{ref.name}", *arguments)


def _command(namespace: str, *arguments: str) -> str:
    namespace_flag = ["-n", namespace] if namespace else []
    return shlex.join(["kubectl", *namespace_flag, *arguments])
