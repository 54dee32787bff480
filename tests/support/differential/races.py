"""Races that repeated runs do not reveal, because Kubernetes rarely or never has our outcome."""

from dataclasses import replace

from .steps import Step


def without_races(history: list[Step]) -> list[Step]:
    """Return a history whose outcome is the same however Kubernetes' races end."""
    history = [*map(_orphaning_first, history, [*history[1:], None])]
    return _without_cycle_race(_with_sensitive_deletes_alone(history))


def _with_sensitive_deletes_alone(history: list[Step]) -> list[Step]:
    """Let the controllers settle before and after a delete that a race makes a listed difference.

    The rows of docs/differences.md are named below. The deletes themselves are still compared.
    """
    has_volumes = any(step.kind == "PersistentVolume" for step in history)

    def is_sensitive(step: Step) -> bool:
        if step.verb != "delete":
            return False
        if step.kind == "Service":  # "Orphaned EndpointSlices"
            return bool(step.body == {"propagationPolicy": "Orphan"})
        return has_volumes and step.kind == "PersistentVolumeClaim"  # "Terminating PVC"

    deletes = {index for index, step in enumerate(history) if is_sensitive(step)}
    settling = deletes | {index - 1 for index in deletes}
    return [
        replace(step, settles=True) if index in settling else step
        for index, step in enumerate(history)
    ]


def _orphaning_first(step: Step, following: Step | None) -> Step:
    """Let an orphaning finish before another delete removes its finalizer."""
    is_orphaning = step.verb == "delete" and step.body == {"propagationPolicy": "Orphan"}
    is_repeated = following and (following.verb, following.kind) == ("delete", step.kind)
    return replace(step, settles=True) if is_orphaning and is_repeated else step


def _without_cycle_race(history: list[Step]) -> list[Step]:
    """Leave out finalizers if a history deletes a cycle of owners in the foreground.

    The garbage collector unblocks a reference of the cycle, so its own deletion of that dependent
    conflicts. The retry races with the owner, which stops waiting. Without finalizers, both
    outcomes end the same.
    """
    owners: dict[str | int, set[str]] = {}
    for step in history:
        body = step.body if isinstance(step.body, dict) else {}
        refs = body.get("metadata", {}).get("ownerReferences", ())
        owners.setdefault(step.name, set()).update({ref["name"] for ref in refs} - {step.name})
        if body.get("propagationPolicy") == "Foreground" and _owns_itself(step.name, owners):
            return [each for each in history if each.verb != "finalize"]
    return history


def _owns_itself(name: str | int, owners: dict[str | int, set[str]]) -> bool:
    reached = owners[name]
    for _ in owners:
        reached = reached.union(*(owners.get(each, ()) for each in reached))
    return name in reached
