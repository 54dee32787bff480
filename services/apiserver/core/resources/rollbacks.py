"""The API server's part in automatic rollback: it validates the settings and guards the state."""

from collections.abc import Iterator

import msgspec

from pybernetes.machinery import auto_rollback
from pybernetes.machinery.auto_rollback import STATE
from pybernetes.machinery.resource import Json
from pybernetes.schema import fieldsets
from pybernetes.schema.entries import APPLY, Manager, Managers, Owned

from .. import trees
from ..resource import Context, Strategy
from ..rules import checks
from ..rules.checks import Causes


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
            _acknowledge(new, old)
        elif STATE in trees.annotations_of(new):
            del new["metadata"]["annotations"][STATE]

    def validate_metadata(self, obj: Json) -> Causes:
        return validate_settings(obj)


def validate_settings(obj: Json) -> Causes:
    """Validate the annotations of a workload or a namespace."""
    annotations = trees.annotations_of(obj)
    for key, text in auto_rollback.problems(annotations):
        yield checks.invalid(f"metadata.annotations[{key}]", annotations[key], text)


def warnings(obj: Json) -> Iterator[str]:
    """Warn about a template that will not be rolled out, and about an ignored setting."""
    annotations = trees.annotations_of(obj)
    if auto_rollback.DEADLINE in annotations and trees.at(obj, "spec.progressDeadlineSeconds"):
        yield (
            f"metadata.annotations[{auto_rollback.DEADLINE}]: ignored for a Deployment; "
            "use spec.progressDeadlineSeconds"
        )
    if STATE not in annotations or annotations.get(auto_rollback.ENABLED) == "false":
        return
    if rejected := auto_rollback.state_of(annotations).rejected:
        from pybernetes.api.core_v1 import PodTemplateSpec  # nothing else here needs the types

        template = msgspec.convert(trees.members(obj, "spec.template"), PodTemplateSpec)
        if auto_rollback.fingerprint(template) in rejected:
            yield (
                "spec.template: this template was rolled back, and will not be rolled out again; "
                "change it, or retry it with `kubectl rollout restart`"
            )


def hand_over(managers: Managers, rollback: Manager) -> Managers:
    """Give the fields that a rollback restored to the manager that last applied the containers.

    Its next apply then has no conflicts, and removes the restored fields that it does not list.
    """
    rest = {key: owned for key, owned in managers.items() if key != rollback}
    appliers = [
        key
        for key, owned in rest.items()
        if key.operation == APPLY
        and trees.at(owned.fields, "f:spec.f:template.f:spec.f:containers")
    ]
    if appliers and rollback in managers:
        key = max(appliers, key=lambda each: rest[each].time or "")
        fields = fieldsets.union(rest[key].fields, managers[rollback].fields)
        rest[key] = Owned(fields, rest[key].time)
    return rest


def _acknowledge(new: Json, old: Json) -> None:
    """Start a new generation at the first write after a rollback, even if it changes nothing.

    `helm rollback` and a reverted commit apply the template that is already restored, and must not
    be told that they have failed. Scaling does not count: an HPA may do that at any time.
    """
    state = auto_rollback.state_of(trees.annotations_of(old))
    generation = trees.count(old, "metadata.generation")
    if state.last is None or state.last.acknowledged:
        return
    before, after = trees.members(old, "spec"), trees.members(new, "spec")
    is_same = before.get("template") == after.get("template")
    if is_same and before.get("replicas") != after.get("replicas"):
        return
    if state.last.generation == generation:  # the controller has yet to restore the template
        return
    last = msgspec.structs.replace(state.last, acknowledged=True)
    new["metadata"]["annotations"][STATE] = msgspec.structs.replace(state, last=last).encode()
    new["metadata"]["generation"] = generation + 1
