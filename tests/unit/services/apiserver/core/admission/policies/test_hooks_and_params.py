"""Matching of admission policies to requests, and resolution of their params."""

from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.core.admission.matching import RequestTarget
from pybernetes.services.apiserver.core.admission.policies.hooks import Hooks
from pybernetes.services.apiserver.core.admission.policies.params import ParamFault, params_of

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
MAPS = Resource("", "v1", "ConfigMap", "configmaps", namespaced=True)
NODES = Resource("", "v1", "Node", "nodes", namespaced=False)
POLICIES = Resource("admissionregistration.k8s.io", "v1", "X", "validatingadmissionpolicies", False)


def policy(name: str, *resources: str) -> Json:
    rule = {"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources}
    constraints = {"resourceRules": [{**rule, "resources": [*resources]}]}
    return {"metadata": {"name": name}, "spec": {"matchConstraints": constraints}}


def matching_policies(resource: Resource, *bound: str) -> list[str]:
    policies = [policy("all", "*"), policy("maps", "configmaps"), policy("pods", "pods")]
    bindings = [{"spec": {"policyName": name}} for name in bound]
    hooks = Hooks(policies, bindings, lambda tree: tree)
    target = RequestTarget("create", resource)
    return [invocation.hook.name for invocation in hooks.invocations(target, lambda _: ())]


def test_only_bound_policies_match_and_policy_resources_are_exempt() -> None:
    assert matching_policies(PODS, "pods", "maps", "all") == ["all", "pods"]
    assert matching_policies(PODS, "maps") == []
    assert matching_policies(POLICIES, "all") == []


def find(resource: Resource, namespace: str, name: str) -> Iterator[Json]:
    """Yield two ConfigMaps in every namespace."""
    for each in ("a", "b"):
        if name in ("", each):
            yield {"metadata": {"name": each, "namespace": namespace, "labels": {"is": each}}}


@pytest.mark.parametrize(
    ("reference", "found"),
    [
        (None, [None]),
        ({"name": "a"}, [("shop", "a")]),
        ({"name": "a", "namespace": "other"}, [("other", "a")]),
        ({"name": "c"}, []),
        ({"selector": {}}, [("shop", "a"), ("shop", "b")]),
        ({"selector": {"matchLabels": {"is": "b"}}}, [("shop", "b")]),
    ],
)
def test_parameters_are_found_by_name_or_selector(reference: Json | None, found: list[Any]) -> None:
    params = params_of(MAPS, reference, "shop", find)
    keys = [each and (each["metadata"]["namespace"], each["metadata"]["name"]) for each in params]
    assert keys == found


@pytest.mark.parametrize(
    ("kind", "reference", "namespace", "why"),
    [
        (MAPS, {"name": "a"}, "", "cannot use namespaced paramRef in policy binding"),
        (NODES, {"name": "a", "namespace": "b"}, "", "paramRef.namespace must not be provided"),
        (
            MAPS,
            {"name": "c", "parameterNotFoundAction": "Deny"},
            "shop",
            "no params found for policy binding with `Deny` parameterNotFoundAction",
        ),
    ],
)
def test_unresolvable_param_ref_is_an_error(
    kind: Resource, reference: Json, namespace: str, why: str
) -> None:
    with pytest.raises(ParamFault, match=why):
        params_of(kind, reference, namespace, find)
