"""The promises of `why`, checked on the text of the findings of every `Scene`."""

import re
from collections.abc import Callable, Iterator
from copy import copy
from typing import Any, Final

import msgspec

from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.diagnosis.core.snapshot import BY_KIND, Lookup, Snapshot
from pybernetes.machinery.resource import Json

READING: Final = ("get", "describe", "logs", "create")
ADMITS_HARM: Final = re.compile(r"This (means )?(delet|replaces|restarts|removes)")
_COMMAND: Final = re.compile(r"(?:^|: )((?:kubectl|pybernetes|docker|echo|sh|sudo) .*)")
_ABOUT: Final = re.compile(r"kubectl (?:-n \S+ )?([a-z]+)(?: [a-z]+)? '?([\w.-]+)/([^\s']*)")
_HARMFUL: Final = re.compile(
    r"\b(delete|replace|drain|rollout|set resources|pybernetes down|edit deployment)\b|finalizers/"
)
_TEMPLATE_KINDS: Final = re.compile(r"\w+Set|Deployment|ReplicationController|(Cron)?Job")
_OPERATOR: Final = Ref("widget.example.com", "Widget", "", "boss")
_CONDITION: Final = {"type": "Reconciled", "status": "False", "reason": "Busy"}


def checked(snapshot: Snapshot, diagnose: Callable[[Snapshot], list[Finding]]) -> list[Finding]:
    """Return the findings, after checking them, also with a manager for each changed object."""
    findings = diagnose(snapshot)
    for finding in findings:
        _check_harm(finding)
        for ref in _edited(snapshot, finding):
            for managed, *facts in _managed(snapshot, ref):
                again = diagnose(managed)
                assert not any(ref in _edited(managed, each) for each in again), (facts, again)
                if same := [
                    x for x in again if (x.reason, x.chain) == (finding.reason, finding.chain)
                ]:
                    said = " ".join(line for each in same for line in each.evidence)
                    assert " manages " in said, (facts, same)
                    assert all(each in said for each in facts) or " manages " in str(finding), said
    return findings


def _command(step: str) -> str:
    match = _COMMAND.search(step)
    return match[1] if match else ""


def _check_harm(finding: Finding) -> None:
    admitted = [bool(ADMITS_HARM.search(each)) for each in finding.steps]
    assert admitted == sorted(admitted), f"a harmful step is not last: {finding.steps}"
    for step, is_admitted in zip(finding.steps, admitted, strict=True):
        assert is_admitted or not _HARMFUL.search(_command(step)), f"harm is not named: {step}"


def _edited(snapshot: Snapshot, finding: Finding) -> list[Ref]:
    """Return the objects whose spec the commands change. Fail if one is not the cause."""
    causes = {(x.kind.lower(), x.name): x for x in _causes(snapshot, finding)}
    edited = []
    for command in map(_command, finding.steps):
        for verb, kind, name in _ABOUT.findall(command):
            if verb in READING and "replace" not in command:
                continue
            ref = causes.get((kind, name)) or next(
                (x for x in causes.values() if (x.resource, x.name) == (kind, name)), None
            )
            if kind == "node" and finding.reason == "Unschedulable":
                ref = Ref("nodes", "Node", "", name)
            assert ref, f"{kind}/{name} is not the cause of {finding}"
            if verb != "delete" and "finalizers/" not in command:  # nobody undoes these
                edited.append(ref)
    return edited


def _causes(snapshot: Snapshot, finding: Finding) -> Iterator[Ref]:
    """Yield the last two objects of the chain, and the workloads that they are a part of."""
    for ref in finding.chain[-2:]:
        is_owning_pod = ref.kind == finding.chain[-1].kind == "Pod" and ref != finding.chain[-1]
        obj = snapshot.find(ref)
        seen = set()
        if not is_owning_pod:
            yield ref
        while obj and (obj := snapshot.controller_of(obj)) and Ref.of(obj) not in seen:
            seen.add(Ref.of(obj))
            if not _TEMPLATE_KINDS.fullmatch(obj.resource.kind):
                break
            yield Ref.of(obj)


def _managed(snapshot: Snapshot, ref: Ref) -> Iterator[tuple[Any, ...]]:
    """Yield copies of a snapshot in which an object has a manager, and the facts to report."""
    obj = snapshot.find(ref)
    tree = msgspec.to_builtins(obj) if obj else {"metadata": {}}

    def changed(**metadata: Any) -> Snapshot:
        result = _copy(snapshot)
        new = tree | {"metadata": tree["metadata"] | metadata}
        if obj:
            result.put(msgspec.convert(new, type(obj)))
        result.lookups = {Lookup(ref): {ref: new}}
        return result

    owner = {"name": "boss", "uid": "boss", "controller": True}
    result = changed(ownerReferences=[owner | {"apiVersion": "example.com/v1", "kind": "Widget"}])
    operator = _OPERATOR._replace(namespace=ref.namespace)
    result.lookups[Lookup(operator)] = {operator: {"status": {"conditions": [_CONDITION]}}}
    yield result, 'Widget "boss"', "Reconciled=False (Busy)"

    for api_version, kind in ("v1", "Pod"), ("apps/v1", "Deployment"):
        if ref.namespace and (ref.kind, kind) != ("ReplicaSet", "Deployment"):
            head = {"apiVersion": api_version, "kind": kind}
            result = changed(ownerReferences=[owner | head])
            status = {"phase": "Succeeded", "conditions": [_CONDITION]}
            boss = head | {"metadata": owner | {"namespace": ref.namespace}, "status": status}
            result.put(msgspec.convert(boss, BY_KIND[api_version, kind]))
            yield result, f'{kind} "boss"', "Reconciled=False (Busy)"

    entry = {"manager": "argocd-controller", "fieldsV1": _Everything()}
    yield changed(managedFields=[entry]), 'Controller "argocd-controller"'
    if ref.kind == "Job":
        tree = tree | {"spec": tree.get("spec", {}) | {"managedBy": "example.com/boss"}}
        yield changed(), 'Controller "example.com/boss"'


class _Everything(dict[str, Json]):
    """The fields of a manager that owns them all."""

    def get(self, key: Any, default: Any = None) -> Any:
        return self


def _copy(snapshot: Snapshot) -> Snapshot:
    result = copy(snapshot)
    result._indexes = {key: dict(members) for key, members in snapshot._indexes.items()}
    return result
