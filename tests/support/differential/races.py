"""Races within Kubernetes that no settling avoids, and whose rarer outcome is ours."""

from .steps import Step


def without_races(history: list[Step]) -> list[Step]:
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
