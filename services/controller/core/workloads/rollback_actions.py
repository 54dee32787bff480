"""Carries out a step of `rollback`, in front of the workload's own reconciler.

The state is written first, so a revision is recorded as good before the status reports it as
complete, and before the next rollout touches its pods.
"""

from collections.abc import Callable, Iterator
from typing import Any

from msgspec.structs import replace

from pybernetes.contracts import auto_rollback
from pybernetes.contracts.auto_rollback import ROLLED_BACK, STALLED, STATE, State
from pybernetes.machinery import conditions, well_known
from pybernetes.machinery.resource import Json

from ..actions import Action, Batch, Delete, Patch, RecheckAt, RecordEvent, tree_of
from . import rollback
from .daemonset_nodes import GENERATION
from .rollback import Observed, Step, Workload
from .rollback_evidence import Revision


def reconcile(
    observed: Observed, step: Step, roll: Callable[[Any], Iterator[Action]]
) -> Iterator[Action]:
    """Write the state, or else call `roll`, the kind's reconciler, with the owner to act on."""
    owner = observed.owner
    state = step.state
    before = auto_rollback.state_of(owner.metadata.annotations)
    wanted = _conditions(observed, state)
    if state != before or wanted != _stored_conditions(owner):
        is_rollback = state.rollbacks > before.rollbacks
        yield _write(owner, state.encode(), wanted, auto_rollback.MANAGER if is_rollback else "")
        if is_rollback:
            yield RecordEvent(owner, "Warning", ROLLED_BACK, _message(state))
        elif state.notice is not None and state.notice != before.notice:
            yield RecordEvent(owner, "Warning", state.notice.reason, state.notice.message)
        return  # the write triggers another reconcile
    if step.recheck is not None:
        yield RecheckAt(step.recheck)
    name = rollback.wanted(observed, state)
    is_rewriting = rollback.is_rewriting(observed, state)
    if name != observed.current:
        owner = _with_revision(owner, observed.revisions[name])
    if not is_rewriting or observed.is_refused:  # a refused rewrite must not block the pods
        yield from _keeping({state.good, state.last.revision if state.last else ""}, roll(owner))
    if is_rewriting:
        yield rollback.rewrite(observed, name)


def turn_off(owner: Workload) -> Patch:
    """Return the patch that removes the state and its conditions."""
    return _write(owner, None, [x for x in _unstalled(owner) if x.get("type") != ROLLED_BACK])


def _message(state: State) -> str:
    last = state.last
    assert last is not None
    text = f"Rolled back from {last.revision} to {state.good}: {last.failure.message}"
    return f"{text}. Changed and not restored: {', '.join(last.changed)}" if last.changed else text


def _conditions(observed: Observed, state: State) -> list[Json]:
    """Return the owner's conditions, with RolledBack and Stalled as the state requires."""
    owner = observed.owner
    last = state.last
    now = observed.now
    is_applied = observed.current != state.good
    if last and rollback.is_rolled_back(observed, state) and (is_applied or not last.acknowledged):
        stored = _stored_conditions(owner)
        text = _message(state)
        reason = last.failure.reason
        stored = conditions.put(stored, ROLLED_BACK, "True", now=now, reason=reason, message=text)
        reason = auto_rollback.REJECTED if is_applied else ROLLED_BACK
        return conditions.put(stored, STALLED, "True", now=now, reason=reason, message=text)
    notice = state.notice
    reason, text = (notice.reason, notice.message) if notice else ("AutoRollbackEnabled", "")
    stored = _unstalled(owner)
    return conditions.put(stored, ROLLED_BACK, "False", now=now, reason=reason, message=text)


def _unstalled(owner: Workload) -> list[Json]:
    """Return the conditions without a rollback's; a Deployment's deadline then starts afresh."""
    stored = _stored_conditions(owner)
    if not conditions.is_true(stored, ROLLED_BACK):
        return stored
    return [each for each in stored if each.get("type") not in (STALLED, "Progressing")]


def _stored_conditions(owner: Workload) -> list[Json]:
    return [tree_of(each) for each in owner.status.conditions]


def _write(owner: Workload, state: str | None, wanted: list[Json], manager: str = "") -> Patch:
    tree = {"metadata": {"annotations": {STATE: state}}, "status": {"conditions": wanted or None}}
    return Patch(owner, tree, "status", manager=manager)


def _with_revision(owner: Any, revision: Revision) -> Any:
    """Return the owner with another template, and without what describes its own one."""
    stored = owner.metadata.annotations
    annotations = {
        k: v for k, v in stored.items() if k not in (GENERATION, well_known.CHANGE_CAUSE)
    }
    metadata = replace(owner.metadata, annotations=annotations)
    return replace(owner, metadata=metadata, spec=replace(owner.spec, template=revision.template))


def _keeping(revisions: set[str], actions: Iterator[Action]) -> Iterator[Action]:
    """Drop the deletion of these revisions, which revisionHistoryLimit may ask for."""

    def is_allowed(action: Action) -> bool:
        if not isinstance(action, Delete) or action.obj.resource.kind == "Pod":
            return True
        return action.obj.metadata.name not in revisions

    for action in filter(is_allowed, actions):
        if isinstance(action, Batch):
            yield Batch(tuple(filter(is_allowed, action.actions)))
        else:
            yield action
