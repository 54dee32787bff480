"""Applies the behaviour of simulated pods to the pods of the fake runtime. Pure.

The fake runtime has a real node agent, so this module edits the inputs of that agent's decisions to
match a pod's `Behaviour`.

Differs from simulated nodes: the pods of Jobs and of Helm hooks finish by default.
"""

from dataclasses import replace
from datetime import datetime, timedelta
from typing import Any, Final

import msgspec

from pybernetes.api.core_v1 import Pod
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rules.pod_resources import is_sidecar

from ..pods.plan import SANDBOX, Inputs
from ..pods.restarts import Failure
from .behaviour import Behaviour, Rule, convert, format_error
from .lifecycle import failures_of, has_mount_failure, next_change, ready_at, starts_at

JOB_S: Final = 1.0
"""The default run time of a Job's pod: long enough for clients to see it Running."""
_HELM_HOOK: Final = "helm.sh/hook"


@dataclass(frozen=True, slots=True)
class Outlook:
    """When a fake pod changes next, and what that means for `settle`.

    `settle` is the client call that waits until the cluster is quiet.
    """

    changes_at: datetime | None
    is_changing: bool
    """The next change is within JOB_S, so `settle` waits for it."""
    is_held: bool
    """The pod is Pending on purpose, so `settle` does not wait for it."""


def rules_of(tree: Any) -> tuple[Rule, ...]:
    """Convert the rules of a namespace's ConfigMap. Raises ValueError."""
    try:
        rules = msgspec.convert([] if tree is None else tree, tuple[Rule, ...], dec_hook=convert)
    except msgspec.ValidationError as error:
        raise ValueError(format_error(error)) from error
    for index, rule in enumerate(rules):
        if name := rule.first_set(("namespace", "cpu", "memory", "load")):
            raise ValueError(f"[{index}]: {name}: Forbidden: only simulated nodes have this field")
    return rules


def default_lasts_s(pod: Pod) -> float | None:
    """Return the run time of a pod's regular containers if no rule sets it."""
    meta = pod.metadata
    is_of_job = any(
        owner.controller and (owner.api_version, owner.kind) == ("batch/v1", "Job")
        for owner in meta.owner_references
    )
    is_task = is_of_job or _HELM_HOOK in meta.annotations
    return JOB_S if is_task and pod.spec.restart_policy != "Always" else None


def apply_behaviour(inputs: Inputs, behaviour: Behaviour) -> tuple[Inputs, Outlook]:
    """Return the inputs with the delays and failures of a behaviour, and the pod's outlook."""
    pod = inputs.pod
    observed = inputs.observed
    now = inputs.now
    configured_failures = failures_of(pod, behaviour)
    failures = {**inputs.failures, **configured_failures}
    if configured_failures:
        # A container that is set to fail never starts, so its volumes are never mounted. Report a
        # wait for volumes only if a failure is about a mount.
        inputs = replace(inputs, awaits_volumes=has_mount_failure(failures))
    start = starts_at(pod, behaviour, now)
    is_delayed = observed.sandbox is None and behaviour.starts_after_s > 0 and start > now
    if is_delayed:
        # A failure without a reason makes the agent wait before it creates the sandbox.
        failures[SANDBOX] = Failure(reason="", message="", retry_at=start)
    health = dict(inputs.health)
    # Keep a run unready until its configured delay is over.
    for run in observed.running():
        if run.name in health and behaviour.of(run.name, run.attempt).ready_after_s:
            is_ready = health[run.name].ready and ready_at(run, behaviour) <= now
            health[run.name] = replace(health[run.name], ready=is_ready)
    changes_at = next_change(inputs, behaviour, start if is_delayed else None)
    init_container_names = {init.name for init in pod.spec.init_containers if not is_sidecar(init)}
    outlook = Outlook(
        changes_at,
        is_changing=changes_at is not None and changes_at - now <= timedelta(seconds=JOB_S),
        is_held=is_delayed or any(run.name in init_container_names for run in observed.running()),
    )
    return replace(inputs, health=health, failures=failures), outlook
