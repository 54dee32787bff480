"""Turns a step of the automatic rollback state machine (see `rollback.py`) into actions.

It wraps the workload's own reconciler. To "rewrite" is to store another revision's pod template in
the owner's spec.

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
    observed: Observed, step: Step, reconcile_workload: Callable[[Any], Iterator[Action]]
) -> Iterator[Action]:
    """Store the step's state if it is new; otherwise run the workload's own reconciler.

    `reconcile_workload` gets the workload with the template that should run, which after a rollback
    may differ from the stored one.
    """
    owner = observed.owner
    state = step.state
    stored_state = auto_rollback.state_of(owner.metadata.annotations)
    new_conditions = _conditions(observed, state)
    if state != stored_state or new_conditions != _stored_conditions(owner):
        is_rollback = state.rollbacks > stored_state.rollbacks
        manager = auto_rollback.MANAGER if is_rollback else ""  # "": the usual field manager
        yield _state_patch(owner, state.encode(), new_conditions, manager)
        if is_rollback:
            yield RecordEvent(owner, "Warning", ROLLED_BACK, _rollback_message(state))
        elif state.notice is not None and state.notice != stored_state.notice:
            yield RecordEvent(owner, "Warning", state.notice.reason, state.notice.message)
        return  # the write triggers another reconcile
    if step.recheck is not None:
        yield RecheckAt(step.recheck)
    desired = rollback.desired_revision(observed, state)
    is_rewriting = rollback.is_rewriting(observed, state)
    if desired != observed.current:
        owner = _with_revision(owner, observed.revisions[desired])
    # The workload's reconciler normally waits for the rewrite. But if the API server refused the
    # last write, it runs anyway, so that the pods still get the desired revision.
    if not is_rewriting or observed.is_refused:
        needed_revisions = {state.good, state.last.revision if state.last else ""}
        yield from _protect_revisions(needed_revisions, reconcile_workload(owner))
    if is_rewriting:
        yield rollback.rewrite(observed, desired)


def turn_off(owner: Workload) -> Patch:
    """Return the patch that removes the state and its conditions."""
    remaining = [
        entry for entry in _conditions_without_stall(owner) if entry.get("type") != ROLLED_BACK
    ]
    return _state_patch(owner, encoded_state=None, new_conditions=remaining)


def _rollback_message(state: State) -> str:
    last = state.last
    assert last is not None
    text = f"Rolled back from {last.revision} to {state.good}: {last.failure.message}"
    return f"{text}. Changed and not restored: {', '.join(last.changed)}" if last.changed else text


def _conditions(observed: Observed, state: State) -> list[Json]:
    """Return the owner's conditions, with RolledBack and Stalled as the state requires."""
    owner = observed.owner
    last_rollback = state.last
    now = observed.now
    # After a rollback, the spec has either the good template or the rejected one.
    is_reapplied = observed.current != state.good
    # A client's next write to the workload acknowledges the rollback and ends its report, unless
    # that write reapplies the rejected template.
    is_reportable = last_rollback is not None and (is_reapplied or not last_rollback.acknowledged)
    if last_rollback and rollback.is_rolled_back(observed, state) and is_reportable:
        updated = _stored_conditions(owner)
        text = _rollback_message(state)
        reason = last_rollback.failure.reason
        updated = conditions.put(updated, ROLLED_BACK, "True", now=now, reason=reason, message=text)
        reason = auto_rollback.REJECTED if is_reapplied else ROLLED_BACK
        return conditions.put(updated, STALLED, "True", now=now, reason=reason, message=text)
    notice = state.notice
    reason = notice.reason if notice else "AutoRollbackEnabled"
    text = notice.message if notice else ""
    updated = _conditions_without_stall(owner)
    return conditions.put(updated, ROLLED_BACK, "False", now=now, reason=reason, message=text)


def _conditions_without_stall(owner: Workload) -> list[Json]:
    """Return the conditions, without Stalled and Progressing if a rollback set them.

    Without Progressing, a Deployment's progress deadline starts afresh.
    """
    stored = _stored_conditions(owner)
    if not conditions.is_true(stored, ROLLED_BACK):
        return stored
    return [
        condition for condition in stored if condition.get("type") not in (STALLED, "Progressing")
    ]


def _stored_conditions(owner: Workload) -> list[Json]:
    return [tree_of(condition) for condition in owner.status.conditions]


def _state_patch(
    owner: Workload, encoded_state: str | None, new_conditions: list[Json], manager: str = ""
) -> Patch:
    """Return the patch that stores the encoded state and the conditions. None removes the state."""
    tree = {
        "metadata": {"annotations": {STATE: encoded_state}},
        "status": {"conditions": new_conditions or None},
    }
    return Patch(owner, tree, subresource="status", manager=manager)


def _with_revision(owner: Any, revision: Revision) -> Any:
    """Return a copy of the owner with a revision's template.

    The copy lacks the annotations that describe the replaced template.
    """
    stored = owner.metadata.annotations
    annotations = {
        key: value
        for key, value in stored.items()
        if key not in (GENERATION, well_known.CHANGE_CAUSE)
    }
    metadata = replace(owner.metadata, annotations=annotations)
    return replace(owner, metadata=metadata, spec=replace(owner.spec, template=revision.template))


def _protect_revisions(revision_names: set[str], actions: Iterator[Action]) -> Iterator[Action]:
    """Drop the deletion of these revisions, which revisionHistoryLimit may ask for."""

    def is_allowed(action: Action) -> bool:
        if not isinstance(action, Delete) or action.obj.resource.kind == "Pod":
            return True
        return action.obj.metadata.name not in revision_names

    for action in filter(is_allowed, actions):
        if isinstance(action, Batch):
            yield Batch(tuple(filter(is_allowed, action.actions)))
        else:
            yield action
