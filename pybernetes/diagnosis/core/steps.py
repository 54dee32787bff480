"""Advice as data: what a step changes, and what it deletes or interrupts.

Rules build commands only with this module and `changes`. `managers.choose` then decides which
steps a finding shows, and in which order.
"""

import shlex
from dataclasses import replace
from typing import Final, NamedTuple

from pybernetes.machinery.host_restrictions import RESTART

from .findings import Finding, Ref

Field = tuple[str, ...]
"""The path of a field in an object."""

SPEC: Final = ("spec",)
CONTAINERS: Final[Field] = ("spec", "template", "spec", "containers")
REPLICAS: Final = ("spec", "replicas")
PAUSED: Final = ("spec", "paused")
SUSPEND: Final = ("spec", "suspend")
GATES: Final = ("spec", "schedulingGates")

ROLLS_PODS: Final = "replaces the {kind}'s pods"
_READING: Final = ("describe", "get", "logs")
_EFFECTS: Final[dict[str, tuple[Field, str]]] = {
    "rollout resume": (PAUSED, ROLLS_PODS),
    "rollout undo": (CONTAINERS, ROLLS_PODS),
    "scale": (REPLICAS, ""),
    "set resources": (CONTAINERS, ROLLS_PODS),
    "set selector": (("spec", "selector"), ""),
    "uncordon": (("spec", "unschedulable"), ""),
}
"""The field that a verb changes, and its harm."""
_BUILT_IN: Final = ("", "apps", "batch", "autoscaling", "networking.k8s.io", "storage.k8s.io")


class Step(NamedTuple):
    """One thing that a user can do."""

    advice: str
    """An imperative sentence without its final period."""
    command: str = ""
    target: Ref | None = None
    """The object that is changed, if a controller could undo that."""
    field: Field = SPEC
    harm: str = ""
    """What is deleted or interrupted, as it continues "This ..."."""

    def __str__(self) -> str:
        text = ". ".join(filter(None, (self.advice, self.harm and f"This {self.harm}")))
        return ": ".join(filter(None, (text, self.command))) if self.command else f"{text}."


Steps = tuple[Step, ...]
"""Alternatives, the most likely first. Join them with `+`."""


def say(advice: str, target: Ref | None = None, harm: str = "") -> Steps:
    """Return advice without a command."""
    return (Step(advice, "", target, SPEC, harm),)


def kubectl(advice: str, verb: str, ref: Ref, *arguments: str, field: Field = SPEC) -> Steps:
    """Return advice with a command about one object. Any verb changes it, unless it only reads."""
    field, harm = _EFFECTS.get(verb, (field, ""))
    target = None if verb in _READING else ref
    return (Step(advice, about(verb, ref, *arguments), target, field, harm.format(kind=ref.kind)),)


def get(advice: str, namespace: str, *arguments: str) -> Steps:
    """Return advice with a command that lists objects."""
    return (Step(advice, _command(namespace, "get", *arguments)),)


def create(advice: str, namespace: str, *arguments: str, manifest: str = "") -> Steps:
    """Return advice with a command that creates a missing object."""
    if manifest:
        return (Step(advice, f"echo {shlex.quote(manifest)} | kubectl create -f -"),)
    return (Step(advice, _command(namespace, "create", *arguments)),)


def on_host(advice: str, command: str) -> Steps:
    """Return advice with a command of `pybernetes` or of the host."""
    return (Step(advice, command, harm="restarts the cluster and all pods" * (RESTART in command)),)


def with_cause(finding: Finding, cause: str, steps: Steps) -> Finding:
    """Return a finding whose log has shown a cause on the host, with the steps for that."""
    return replace(finding, evidence=(*finding.evidence, cause), steps=tuple(map(str, steps)))


def about(verb: str, ref: Ref, *arguments: str) -> str:
    """Return a kubectl command about one object, quoted for a shell."""
    kind = ref.kind.lower() if ref.resource.partition(".")[2] in _BUILT_IN else ref.resource
    return _command(ref.namespace, *verb.split(), f"{kind}/{ref.name}", *arguments)


def _command(namespace: str, *arguments: str) -> str:
    return shlex.join(["kubectl", *(("-n", namespace) if namespace else ()), *arguments])
