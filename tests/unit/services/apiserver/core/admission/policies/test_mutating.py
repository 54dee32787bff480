"""MutatingAdmissionPolicy: ApplyConfiguration and JSONPatch mutations."""

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.services.apiserver.core.admission.policies.mutating import MutatingPolicy
from pybernetes.services.apiserver.core.rules.expressions import Fault

OBJECT: Json = {
    "apiVersion": "apps/v1",
    "kind": "Deployment",
    "metadata": {"name": "web"},
    "spec": {
        "replicas": 1,
        "template": {"spec": {"containers": [{"name": "web", "image": "nginx"}]}},
    },
}
SPEC = "Object.spec.template.spec"


def mutate(expression: str) -> Json:
    """Return the object after a policy with this one mutation."""
    is_patch = expression.startswith("[")
    kind = "JSONPatch" if is_patch else "ApplyConfiguration"
    member = "jsonPatch" if is_patch else "applyConfiguration"
    mutations = [{"patchType": kind, member: {"expression": expression}}]
    policy = MutatingPolicy({"spec": {"mutations": mutations}})
    resource_type = scheme.load().by_kind("apps", "v1", "Deployment")
    assert resource_type is not None
    return policy.changed(policy.mutations[0], {"object": OBJECT}, resource_type.type)


def test_apply_configuration_is_merged_by_schema() -> None:
    mutated = mutate(
        "Object{metadata: Object.metadata{labels: {'a': object.metadata.name}}, spec: "
        f"Object.spec{{template: Object.spec.template{{spec: {SPEC}{{containers: ["
        f"{SPEC}.containers{{name: 'web', image: 'new'}}, "
        f"{SPEC}.containers{{name: 'log', image: 'log'}}]}}}}}}}}"
    )
    assert mutated["metadata"] == {"name": "web", "labels": {"a": "web"}}
    assert mutated["spec"]["replicas"] == 1
    assert mutated["spec"]["template"]["spec"]["containers"] == [
        {"name": "web", "image": "new"},
        {"name": "log", "image": "log"},
    ]


def test_a_patch_may_hold_objects_and_keys_with_slashes() -> None:
    labels = "JSONPatch{op: 'add', path: '/metadata/labels', value: {}}"
    key = "'/metadata/labels/' + jsonpatch.escapeKey('a/b')"
    image = f"{SPEC}.containers{{name: 'x', image: 'y'}}"
    path = "'/spec/template/spec/containers/0'"
    mutated = mutate(
        f"[{labels}, JSONPatch{{op: 'add', path: {key}, value: 'c'}}, "
        f"JSONPatch{{op: 'replace', path: {path}, value: {image}}}]"
    )
    assert mutated["metadata"]["labels"] == {"a/b": "c"}
    assert mutated["spec"]["template"]["spec"]["containers"] == [{"name": "x", "image": "y"}]


def test_json_patch_with_a_failing_test_operation_changes_nothing() -> None:
    test = "JSONPatch{op: 'test', path: '/spec/replicas', value: 2}"
    assert mutate(f"[{test}, JSONPatch{{op: 'remove', path: '/spec'}}]") is OBJECT


@pytest.mark.parametrize(
    ("expression", "why"),
    [
        ("1 + 1", "must evaluate to Object but got int"),
        (
            "Object{spec: Object.spec{selector: Object.spec.selector{matchLabels: {'a': 'b'}}}}",
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps "
            "or structs: .spec.selector",
        ),
        (
            "Object{spec: Object.status{replicas: 2}}",
            'type mismatch: unexpected type name "Object.status", expected "Object.spec", which '
            "matches field name path from root Object type",
        ),
        (
            "Object{spec: Object.spec{replicas: 'many'}}",
            "error applying patch: failed to convert patch object to typed object: "
            ".spec.replicas: expected numeric (int or float), got string",
        ),
        (
            "[JSONPatch{op: 'remove', path: '/none'}]",
            "JSON Patch: the server rejected our request due to an error in our request",
        ),
    ],
)
def test_invalid_mutation_has_an_error_message(expression: str, why: str) -> None:
    with pytest.raises(Fault) as caught:
        mutate(expression)
    assert str(caught.value) == why


def test_json_patch_can_set_an_empty_string() -> None:
    labels = "JSONPatch{op: 'add', path: '/metadata/labels', value: {}}"
    mutated = mutate(f"[{labels}, JSONPatch{{op: 'add', path: '/metadata/labels/a', value: ''}}]")
    assert mutated["metadata"]["labels"] == {"a": ""}
