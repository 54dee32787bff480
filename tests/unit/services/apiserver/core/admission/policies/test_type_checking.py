"""Type checking of the expressions in a ValidatingAdmissionPolicy."""

from typing import Any

from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import cel_types, scheme
from pybernetes.services.apiserver.core.admission.policies import type_checking


def policy(*expressions: str, resources: list[str] | None = None, **rule: Any) -> Json:
    rule = {"apiGroups": ["apps"], "apiVersions": ["v1"], **rule}
    rules = [{**rule, "resources": resources or ["deployments"]}]
    validations = [{"expression": text} for text in expressions]
    spec = {"matchConstraints": {"resourceRules": rules}, "validations": validations}
    return {"metadata": {"name": "a", "generation": 3}, "spec": spec}


def find(group: str, version: str, plural: str) -> Resource | None:
    resource_type = scheme.load().by_plural(group, version, plural)
    return resource_type.resource if resource_type is not None else None


def kind_names(tree: Json) -> list[str]:
    return [each.kind for each in type_checking.named_kinds(tree, find)]


def test_only_kinds_listed_in_rules_are_type_checked() -> None:
    resources = ["statefulsets", "deployments/scale", "deployments", "none"]
    assert kind_names(policy(resources=resources)) == ["Deployment", "StatefulSet"]
    assert kind_names(policy(resources=["*"])) == []
    assert kind_names(policy(apiGroups=["*"])) == []


def test_warnings_name_the_kind_and_the_field() -> None:
    resource_type = scheme.load().by_kind("apps", "v1", "Deployment")
    assert resource_type is not None
    kinds = {"apps/v1, Kind=Deployment": cel_types.declare(resource_type.type)}
    tree = policy("object.spec.replicas > 1", "object.spec.replicas > '1'")
    (warning,) = type_checking.warnings(tree, kinds, None)
    assert warning == {
        "fieldRef": "spec.validations[1].expression",
        "warning": "apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for "
        "'_>_' applied to '(int, string)'\n | object.spec.replicas > '1'\n | "
        ".....................^\n",
    }
    assert not type_checking.is_checked(tree)
    tree["status"] = type_checking.status(tree, [warning])
    assert tree["status"] == {
        "observedGeneration": 3,
        "typeChecking": {"expressionWarnings": [warning]},
    }
    assert type_checking.is_checked(tree)
    assert type_checking.status(tree, [])["typeChecking"] == {}
