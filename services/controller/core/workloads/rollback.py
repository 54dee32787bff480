"""Automatic rollback: a step in front of the Deployment, StatefulSet and DaemonSet reconcilers.

It runs first, so a revision is recorded as good before the status reports it as complete, and
before the next rollout touches its pods.

A rollback is one conditional write of the status subresource, which rejects the template. From then
on the reconciler is given the good template in place of the rejected one. The spec is then
restored, but only in the generation that failed: a client that applies the rejected template again
causes neither a rollout nor another write of the spec.
"""

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, timedelta
from typing import Any, Final, TypeAlias

from msgspec.structs import replace

from pybernetes.api.apps_v1 import DaemonSet, Deployment, StatefulSet
from pybernetes.api.core_v1 import Node, PodTemplateSpec
from pybernetes.machinery import auto_rollback, conditions
from pybernetes.machinery.auto_rollback import ROLLED_BACK, STALLED, STATE, Rollback, State
from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import pods
from ..actions import Action, Batch, Delete, Patch, RecheckAt, RecordEvent, tree_of
from .daemonset_nodes import GENERATION
from .rollback_evidence import Revision, Rollout, first_failure, statuses

REJECTED_MAX: Final = 10
"""How many rejected templates a workload remembers."""
RECHECK: Final = timedelta(seconds=10)
"""Changes of nodes and refused pods do not requeue a rollout, so it is checked this often."""

Workload: TypeAlias = Deployment | StatefulSet | DaemonSet


@dataclass(frozen=True, slots=True)
class Observed:
    """The inputs of one reconcile, in the same terms for all kinds."""

    owner: Workload
    settings: Mapping[str, str]
    """The namespace's annotations, overridden by the owner's."""
    revisions: Mapping[str, Revision]
    desired: int
    nodes: Mapping[str, Node]
    refusal: str
    """Why the API server refused a write of the last reconcile, or the new ReplicaSet's pods."""
    now: datetime


def reconcile(observed: Observed, roll: Callable[[Any], Iterator[Action]]) -> Iterator[Action]:
    """Update the state, or else call `roll`, the kind's reconciler, with the owner to act on."""
    owner = observed.owner
    before = auto_rollback.state_of(owner.metadata.annotations)
    if observed.settings.get(auto_rollback.ENABLED) != "true":
        yield _write(observed, None, _conditions(observed, None))
        return
    state, recheck = _advance(observed, before)
    wanted = _conditions(observed, state)
    if state != before or wanted != _stored_conditions(owner):
        is_rollback = state.rollbacks > before.rollbacks
        yield _write(observed, state, wanted, auto_rollback.MANAGER if is_rollback else "")
        if is_rollback:
            yield RecordEvent(owner, "Warning", ROLLED_BACK, _message(state))
        return  # the write triggers another reconcile
    restore = None
    if _is_rejected(observed, state):
        template = observed.revisions[state.good].template
        if state.last is not None and state.last.generation == owner.metadata.generation:
            change = _difference(tree_of(owner.spec.template), tree_of(template))
            restore = Patch(owner, {"spec": {"template": change}}, manager=auto_rollback.MANAGER)
        owner = _with_template(owner, template)
    if recheck is not None:
        yield RecheckAt(recheck)
    if restore is None or observed.refusal:  # a policy that protects the spec must not block pods
        yield from _keeping(state, roll(owner))
    if restore is not None:
        yield restore


def _advance(observed: Observed, state: State) -> tuple[State, datetime | None]:
    """Return the next state, and when it changes by the passage of time alone."""
    owner, now = observed.owner, observed.now.replace(microsecond=0)
    if _is_rejected(observed, state):
        return state, None
    revisions, available = observed.revisions, _fully_available(observed)
    current = next((x for x in revisions if revisions[x].template == owner.spec.template), "")
    if state.good not in revisions:
        state = _with_good(state, available) if available else replace(state, good="")
    if state.candidate and state.candidate != current:
        was_available = state.completed is not None or available == state.candidate
        if was_available and current != state.good and _is_sound(revisions.get(state.candidate)):
            state = _with_good(state, state.candidate)
        state = _without_candidate(state)
    if not state.good or current in ("", state.good):
        return state, None
    is_paused = isinstance(owner, Deployment) and owner.spec.paused
    state = replace(
        state,
        candidate=current,
        started=None if is_paused else state.started or now,
        completed=state.completed or (now if available == current else None),
    )
    return _judge(observed, state)


def _judge(observed: Observed, state: State) -> tuple[State, datetime | None]:
    """Reject the candidate if it has failed; accept it once its window has passed."""
    owner, now, times = observed.owner, observed.now, []
    if state.started is not None:
        good, new = observed.revisions[state.good], observed.revisions[state.candidate]
        deadline = _deadline(observed)
        due = first_failure(
            Rollout(good, new, observed.nodes, observed.refusal, state.started, deadline, now)
        )
        if due is not None and due.at <= now:
            rejected = (*state.rejected, auto_rollback.fingerprint(owner.spec.template))
            return replace(
                _without_candidate(state),
                rejected=rejected[-REJECTED_MAX:],
                last=Rollback(state.candidate, due.failure, owner.metadata.generation),
                rollbacks=state.rollbacks + 1,
            ), None
        times.append(min(due.at, now + RECHECK) if due else now + RECHECK)
    if state.completed is not None:
        end = state.completed + auto_rollback.duration(observed.settings, auto_rollback.WINDOW)
        if end <= now:
            return _with_good(state, state.candidate), None
        times.append(end)
    return state, min(times, default=None)


def _deadline(observed: Observed) -> timedelta:
    owner = observed.owner
    if isinstance(owner, Deployment) and owner.spec.progress_deadline_seconds is not None:
        return timedelta(seconds=owner.spec.progress_deadline_seconds)
    return auto_rollback.duration(observed.settings, auto_rollback.DEADLINE)


def _fully_available(observed: Observed) -> str:
    """Return the revision that has all desired pods available, if there is one."""
    min_ready_s = observed.owner.spec.min_ready_seconds
    running = [(name, each.pods) for name, each in observed.revisions.items() if each.pods]
    if len(running) != 1:
        return ""
    name, members = running[0]
    times = (pods.available_at(pod, min_ready_s) for pod in members)
    count = sum(when is not None and when <= observed.now for when in times)
    return name if count >= max(1, observed.desired) else ""


def _is_sound(revision: Revision | None) -> bool:
    """Whether a revision that is replaced within its window has run without restarts."""
    return revision is not None and not any(
        status.restart_count for pod in revision.pods for status in statuses(pod)
    )


def _is_rejected(observed: Observed, state: State) -> bool:
    """Whether the spec has a template that was rolled back, and the good one still exists."""
    if not state.rejected or state.good not in observed.revisions:
        return False
    return auto_rollback.fingerprint(observed.owner.spec.template) in state.rejected


def _with_good(state: State, revision: str) -> State:
    return State(good=revision, rollbacks=state.rollbacks)


def _without_candidate(state: State) -> State:
    return replace(state, candidate="", started=None, completed=None)


def _message(state: State) -> str:
    assert state.last is not None
    return f"Rolled back from {state.last.revision} to {state.good}: {state.last.failure.message}"


def _conditions(observed: Observed, state: State | None) -> list[Json]:
    """Return the owner's conditions, with RolledBack and Stalled as the state requires."""
    stored, now = _stored_conditions(observed.owner), observed.now
    last, is_rejected = state and state.last, state is not None and _is_rejected(observed, state)
    good = observed.revisions.get(state.good) if state else None
    is_restored = good is not None and good.template == observed.owner.spec.template
    if state and last and (is_rejected or (is_restored and not last.acknowledged)):
        text, reason = _message(state), last.failure.reason
        stored = conditions.put(stored, ROLLED_BACK, "True", now=now, reason=reason, message=text)
        reason = auto_rollback.REJECTED if is_rejected else ROLLED_BACK
        return conditions.put(stored, STALLED, "True", now=now, reason=reason, message=text)
    if conditions.is_true(stored, ROLLED_BACK):  # a Deployment's progress deadline starts afresh
        stored = [each for each in stored if each.get("type") not in (STALLED, "Progressing")]
    if state is None:
        return [each for each in stored if each.get("type") != ROLLED_BACK]
    return conditions.put(stored, ROLLED_BACK, "False", now=now, reason="AutoRollbackEnabled")


def _stored_conditions(owner: Workload) -> list[Json]:
    return [tree_of(each) for each in owner.status.conditions]


def _write(observed: Observed, state: State | None, wanted: list[Json], manager: str = "") -> Patch:
    annotations = {STATE: None if state is None else state.encode()}
    tree = {"metadata": {"annotations": annotations}, "status": {"conditions": wanted or None}}
    return Patch(observed.owner, tree, "status", manager=manager)


def _with_template(owner: Any, template: PodTemplateSpec) -> Any:
    """Return the owner with another template, and without the generation of its own one."""
    annotations = {k: v for k, v in owner.metadata.annotations.items() if k != GENERATION}
    metadata = replace(owner.metadata, annotations=annotations)
    return replace(owner, metadata=metadata, spec=replace(owner.spec, template=template))


def _difference(old: Json, new: Json) -> Json:
    """Return the merge patch from one tree to another."""
    patch: Json = {key: None for key in old if key not in new}
    for key, value in new.items():
        if isinstance(value, dict) and isinstance(old.get(key), dict):
            patch[key] = _difference(old[key], value)
        elif value != old.get(key):
            patch[key] = value
    return patch


def _keeping(state: State, actions: Iterator[Action]) -> Iterator[Action]:
    """Drop the deletion of the good revision, which revisionHistoryLimit may ask for."""

    def is_allowed(action: Action) -> bool:
        if not isinstance(action, Delete) or action.obj.resource.kind == "Pod":
            return True
        return action.obj.metadata.name != state.good

    for action in filter(is_allowed, actions):
        if isinstance(action, Batch):
            yield Batch(tuple(filter(is_allowed, action.actions)))
        else:
            yield action
