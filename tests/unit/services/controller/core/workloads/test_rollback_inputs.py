"""Which objects a revision needs, and how their changes are noticed."""

import msgspec
import pytest

from pybernetes.api.core_v1 import ConfigMap, PersistentVolumeClaim, PodSpec
from pybernetes.services.controller.core.workloads.rollback_inputs import (
    DIGESTS_MAX,
    Inputs,
    LookupNeeded,
    Reference,
)

SETTINGS = msgspec.convert({"data": {"a": "1"}}, ConfigMap)
DELETED = {"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}


def inputs_of(spec: PodSpec, existing: dict) -> Inputs:
    with pytest.raises(LookupNeeded) as needed:
        Inputs().missing(spec)
    return Inputs({each: existing.get(each) for each in needed.value.request})


def test_required_objects_and_keys_are_missing_and_optional_ones_are_not():
    sources = [{"secret": {"name": "tls"}}, {"secret": {"name": "extra", "optional": True}}]
    env = [{"valueFrom": {"configMapKeyRef": {"name": "settings", "key": key}}} for key in "ab"]
    tree = {
        "serviceAccountName": "robot",
        "initContainers": [{"env": env}],
        "volumes": [
            {"persistentVolumeClaim": {"claimName": "data"}},
            {"secret": {"secretName": "key"}},
            {"projected": {"sources": sources}},
        ],
    }
    spec = msgspec.convert(tree, PodSpec)
    existing = {
        Reference(ConfigMap, "settings"): SETTINGS,
        Reference(PersistentVolumeClaim, "data"): msgspec.convert(DELETED, PersistentVolumeClaim),
    }
    assert [each.absence for each in inputs_of(spec, existing).missing(spec)] == [
        'ServiceAccount "robot" is missing',
        'PersistentVolumeClaim "data" is missing',
        'Secret "key" is missing',
        'Secret "tls" is missing',
        'ConfigMap "settings" has no key b',
    ]


def test_the_number_of_digests_is_limited():
    names = [f"settings-{number}" for number in range(DIGESTS_MAX + 1)]
    spec = msgspec.convert({"volumes": [{"configMap": {"name": each}} for each in names]}, PodSpec)
    inputs = inputs_of(spec, {Reference(ConfigMap, each): SETTINGS for each in names})
    assert [*inputs.digests(spec)] == [f'ConfigMap "{each}"' for each in names[:-1]]
