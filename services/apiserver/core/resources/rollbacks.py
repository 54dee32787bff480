"""The API server's part in automatic rollback, a feature that Kubernetes does not have.

When a rollout fails, the controller rejects its pod template and restores the last good one. It
keeps its record, "the state", in the workload's annotation `STATE`. These fields matter here:

- `rejected`: the fingerprint of the failed template, once for each time that it has failed.
- `backoff`: how long after the rollback that template may be tried again.
- `candidate`: the revision that is being tried; empty if there is none.
- `last`: the latest rollback, with its time `at`. The controller may restore the spec only while
  the workload's generation equals `last.generation`, so a value of 0 forbids it.

The API server validates the annotations that configure the feature, and keeps clients from
overwriting the state. It also records clients' writes in the state, because the controller could
not otherwise see a write that changes nothing.
"""

from collections.abc import Iterator
from typing import Any

import msgspec
from msgspec.structs import replace

from pybernetes.contracts import auto_rollback
from pybernetes.contracts.auto_rollback import STATE, State
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.schema.entries import Manager
from pybernetes.schema.types import Type

from .. import trees
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes
from ..writing import rollback_ownership


class Workloads(Strategy):
    """The base of Deployments, StatefulSets and DaemonSets."""

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Also drop a state that was copied from another workload."""
        super().prepare_for_create(obj, ctx)
        if STATE in trees.annotations_of(obj):
            del obj["metadata"]["annotations"][STATE]

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Also keep the state, which `kubectl replace` and `rollout undo` would drop."""
        super().prepare_for_update(new, old, ctx)
        if ctx.subresource:
            return
        if (state := trees.annotations_of(old).get(STATE)) is not None:
            trees.ensure(new["metadata"], "annotations")[STATE] = state
        elif STATE in trees.annotations_of(new):
            del new["metadata"]["annotations"][STATE]

    def after_strategic_merge(
        self, type_: Type, merged: Any, old: Json, patch: Json, manager: str
    ) -> Any:
        """After a rollback, drop the restored list items that a client's patch does not name.

        Helm 3 computes its patch from its last release, the failed one. It does not know of the
        items that the rollback has restored, and so would never delete them.
        """
        annotations = trees.annotations_of(old)
        if STATE not in annotations or not auto_rollback.state_of(annotations).rejected:
            return merged
        return rollback_ownership.without_unnamed(type_, merged, old, patch, manager)

    def after_update(self, type_: Type, new: Json, old: Json, writer: Manager) -> None:
        """Update the field managers after a rollback, or the state after any other write.

        The fields that the controller has restored are handed to the user's field manager.
        """
        if writer.subresource == "status" or STATE not in trees.annotations_of(old):
            return
        if writer.name == auto_rollback.MANAGER:
            rollback_ownership.hand_over(type_, new, old, writer)
            return
        old_state = auto_rollback.state_of(trees.annotations_of(old))
        state = _after_client_write(old_state, new, old, writer)
        if state != old_state:
            new["metadata"]["annotations"][STATE] = state.encode()
            new["metadata"]["generation"] = trees.int_at(old, "metadata.generation") + 1

    def validate_metadata(self, obj: Json) -> Causes:
        return validate_settings(obj)


def validate_settings(obj: Json) -> Causes:
    """Validate the automatic rollback annotations of a workload or a namespace."""
    annotations = trees.annotations_of(obj)
    for key, detail in auto_rollback.problems(annotations):
        yield checks.invalid(f"metadata.annotations[{key}]", annotations[key], detail)


def warnings(obj: Json) -> Iterator[str]:
    """Warn about a template that has to wait for its backoff, and about an ignored setting."""
    annotations = trees.annotations_of(obj)
    if auto_rollback.DEADLINE in annotations and trees.at(obj, "spec.progressDeadlineSeconds"):
        yield (
            f"metadata.annotations[{auto_rollback.DEADLINE}]: ignored for a Deployment; "
            "use spec.progressDeadlineSeconds"
        )
    if STATE not in annotations or annotations.get(auto_rollback.ENABLED) == "false":
        return
    state = auto_rollback.state_of(annotations)
    last_rollback = state.last
    if not last_rollback or not last_rollback.at:
        return
    is_backing_off = state.backoff and not state.candidate
    if is_backing_off and _has_rejected_template(state, obj):
        retry_time = timestamps.format(last_rollback.at + state.backoff)
        yield (
            "spec.template: this template was rolled back more than once, and is not tried before "
            f"{retry_time}; `kubectl rollout restart` does not wait"
        )


def _after_client_write(state: State, new: Json, old: Json, writer: Manager) -> State:
    """Return the state after a client's write.

    Usually the write marks the last rollback as *acknowledged*, which means that a client has
    written the workload since.
    """
    last_rollback = state.last
    if last_rollback is None:
        return state
    old_spec = trees.dict_at(old, "spec")
    new_spec = trees.dict_at(new, "spec")
    changes_template = old_spec.get("template") != new_spec.get("template")
    # A write by the field manager that defines the containers counts even if it changes nothing.
    writes_template = changes_template or rollback_ownership.names_containers(new, writer)
    if writes_template and not _has_rejected_template(state, new):
        # Asking for another template ends the rejection, even if it is the one that is already
        # restored: `helm rollback` and a reverted commit must not be told that they have failed.
        return replace(
            state, rejected=(), last=replace(last_rollback, acknowledged=True, generation=0)
        )
    is_restore_pending = last_rollback.generation == trees.int_at(old, "metadata.generation")
    if is_restore_pending and not changes_template:
        # Carry the controller's permission over to the new generation, so that this unrelated
        # write does not cancel the rollback.
        generation = trees.int_at(new, "metadata.generation")
        return replace(state, last=replace(last_rollback, generation=generation))
    if not changes_template and old_spec.get("replicas") != new_spec.get("replicas"):
        return state  # an HPA may scale at any time, so this acknowledges nothing
    return replace(state, last=replace(last_rollback, acknowledged=True))


def _has_rejected_template(state: State, obj: Json) -> bool:
    """Return whether a workload has the pod template that was rolled back."""
    from pybernetes.api.core_v1 import PodTemplateSpec  # nothing else here needs the types

    return state.rejects(msgspec.convert(trees.dict_at(obj, "spec.template"), PodTemplateSpec))
