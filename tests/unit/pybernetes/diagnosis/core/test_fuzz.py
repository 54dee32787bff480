"""Fuzz the diagnosis: it must never raise, or one tenant's objects would break it for all."""

import random
from functools import cache

import msgspec
import pytest
from msgspec import inspect

from pybernetes.diagnosis.core import findings
from pybernetes.diagnosis.core.findings import Ref
from pybernetes.diagnosis.core.snapshot import KINDS, WORKLOADS
from pybernetes.machinery import owners
from tests.support.scenes import Scene, ago

NAMES = ["a", "b"]
TIMES = [ago(0), ago(30), ago(9000), "0001-01-01T00:00:00Z", "9999-12-31T23:59:59Z"]
NUMBERS = [0, 1, 3, 80, 2**31 - 1]
VALUES = {
    "namespace": ["shop"],
    "apiVersion": ["v1", "apps/v1"],
    "kind": ["Pod", "Deployment", "StatefulSet", "Job", "PersistentVolumeClaim"],
    "uid": [""],
    "fieldPath": ["spec.containers{a}"],
    "phase": ["Pending", "Running", "Running", "Failed", "Succeeded", "Bound", "Lost"],
    "type": ["Ready", "Ready", "Warning", "Failed", "PodScheduled", "Progressing", "AbleToScale"],
    "status": ["True", "False"],
    "reason": ["", "CrashLoopBackOff", "Unhealthy", "FailedCreate", "OOMKilled", "StartError"],
    "message": ["", "Liveness probe failed", "Readiness probe failed", 'secret "\x1b" not found'],
    "restartPolicy": ["Always", "Never"],
    "protocol": ["TCP", "UDP"],
    "operator": ["Exists"],
    "policyTypes": ["Ingress", "Egress"],
    "cidr": ["10.0.0.0/8"],
    "except": ["10.0.0.0/9"],
    "podIP": ["10.0.0.2"],
    "ip": ["10.0.0.2"],
    "terminationGracePeriodSeconds": [0, 30, 2**63 - 1],
}
SKIPPED = {"affinity", "securityContext", "env", "envFrom", "managedFields", "user"}
REQUIRED = {"cidr", "key", "operator"}
info = cache(inspect.type_info)


def generate(rng, type_info, field=""):
    match type_info:
        case inspect.StructType(fields=fields):
            included = (each for each in fields if each.name in REQUIRED or rng.random() < 0.7)
            names = ((each.encode_name, each.type) for each in included)
            return {name: generate(rng, each, name) for name, each in names if name not in SKIPPED}
        case inspect.UnionType(types=types):
            types = [each for each in types if not isinstance(each, inspect.NoneType)]
            return generate(rng, rng.choice(types), field)
        case inspect.VarTupleType(item_type=item) | inspect.ListType(item_type=item):
            count = 1 if field == "volumes" else rng.randint(1, 2)
            return [generate(rng, item, field) for _ in range(count)]
        case inspect.DictType(value_type=item):
            return {"app": generate(rng, item)}
        case inspect.DateTimeType():
            return rng.choice(TIMES)
        case inspect.BoolType():
            return rng.random() < 0.5
        case inspect.IntType():
            return rng.choice(VALUES.get(field, NUMBERS))
    return rng.choice(VALUES.get(field, NAMES))


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(20))
def test_the_diagnosis_never_raises(seed):
    rng = random.Random(seed)
    scene = Scene(*(item.resource.kind for item in KINDS if rng.random() < 0.1))
    objects = []
    for kind, name in ((kind, name) for kind in KINDS for name in NAMES):
        tree = generate(rng, info(kind))
        # ownerReferences may form cycles
        owner = rng.choice(WORKLOADS).resource
        owner_name = rng.choice(NAMES)
        meta = {"name": name, "uid": f"{kind.resource.kind}-{name}", "labels": {"app": name}}
        meta["ownerReferences"] = [
            owners.reference(owner, owner_name, f"{owner.kind}-{owner_name}")
        ]
        meta["namespace"] = "shop" if kind.resource.namespaced else ""
        if rng.random() < 0.8:
            meta["deletionTimestamp"] = None
        tree["metadata"] = tree.get("metadata", {}) | meta
        objects.append(msgspec.convert(tree, kind))
        scene.snapshot.put(objects[-1])
    all_findings = scene.everything() + scene.everything("shop")
    for each in objects:
        all_findings += scene.explain(each)
        all_findings += scene.explain_other(Ref.of(each), msgspec.to_builtins(each))
    assert all_findings
    assert all(
        line.isprintable() for item in all_findings for line in findings.format(item).split("\n")
    )
