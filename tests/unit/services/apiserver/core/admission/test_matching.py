"""Matching of requests against the rules of admission webhooks and policies."""

from typing import Any

import pytest

from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.core.admission.matching import (
    Matcher,
    RequestTarget,
    is_exempt,
    namespace_labels,
)

PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
NODES = Resource("", "v1", "Node", "nodes", namespaced=False)
NAMESPACES = Resource("", "v1", "Namespace", "namespaces", namespaced=False)
HPA_V2 = Resource("autoscaling", "v2", "HorizontalPodAutoscaler", "hpas", namespaced=True)
HPA_V1 = Resource("autoscaling", "v1", "HorizontalPodAutoscaler", "hpas", namespaced=True)


def rule(**parts: Any) -> Json:
    wildcards: Json = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"]}
    return {**wildcards, "resources": ["*"], **parts}


def webhook(*rules: Json, **parts: Any) -> Matcher:
    return Matcher({"clientConfig": {}, "rules": list(rules), **parts})


@pytest.mark.parametrize(
    ("resources", "plain", "log"),
    [
        (["pods"], True, False),
        (["pods/log"], False, True),
        (["pods/*"], False, True),
        (["*"], True, False),
        (["*/*"], True, True),
        (["*/log"], False, True),
        (["pods", "nodes/*"], True, False),
    ],
)
def test_rule_matches_resources_and_subresources(
    resources: list[str], plain: bool, log: bool
) -> None:
    matcher = webhook(rule(resources=resources))
    # As in Kubernetes, `pods/*` also matches the pod itself, whose subresource is empty.
    matches_parent = plain or resources == ["pods/*"]
    assert (matcher.matched(RequestTarget("create", PODS), ()) is not None) == matches_parent
    assert (matcher.matched(RequestTarget("create", PODS, "log"), ()) is not None) == log


@pytest.mark.parametrize(
    ("parts", "target", "matches"),
    [
        ({"operations": ["CREATE", "CONNECT"]}, RequestTarget("connect", PODS, "exec"), False),
        ({"operations": ["CREATE"]}, RequestTarget("update", PODS), False),
        ({"apiGroups": ["apps"]}, RequestTarget("create", PODS), False),
        ({"apiGroups": [""]}, RequestTarget("create", PODS), True),
        ({"apiVersions": ["v2"]}, RequestTarget("create", PODS), False),
        ({"scope": "Cluster"}, RequestTarget("create", PODS), False),
        ({"scope": "Cluster"}, RequestTarget("create", NODES), True),
        ({"scope": "Cluster"}, RequestTarget("create", NAMESPACES), True),
        ({"scope": "Namespaced"}, RequestTarget("create", NAMESPACES), False),
    ],
)
def test_every_field_of_a_rule_must_match(
    parts: Json, target: RequestTarget, matches: bool
) -> None:
    assert (webhook(rule(**parts)).matched(target, ()) is not None) == matches


def test_equivalent_versions_match_unless_match_policy_is_exact() -> None:
    old = rule(apiGroups=["autoscaling"], apiVersions=["v1"])
    target = RequestTarget("create", HPA_V2)
    assert webhook(old).matched(target, [HPA_V1]) == HPA_V1
    assert webhook(old, matchPolicy="Exact").matched(target, [HPA_V1]) is None
    assert webhook(old, rule(apiVersions=["v2"])).matched(target, [HPA_V1]) == HPA_V2


def test_empty_rules_match_nothing_for_webhooks_and_all_for_policies() -> None:
    target = RequestTarget("create", PODS)
    assert webhook().matched(target, ()) is None
    assert Matcher({}).matched(target, ()) == PODS


def test_policies_match_resource_names_and_exclude_rules() -> None:
    target = RequestTarget("create", PODS)
    by_name = Matcher({"resourceRules": [rule(resourceNames=["a"])]})
    assert [by_name.matched(target, (), name) for name in ("a", "b", None)] == [PODS, None, PODS]
    excluding = Matcher({"excludeResourceRules": [rule(resourceNames=["a"])]})
    assert [excluding.matched(target, (), name) for name in ("a", "b", None)] == [None, PODS, PODS]
    assert Matcher({"excludeResourceRules": [rule()]}).matched(target, ()) is None


def test_object_selector_matches_the_old_or_new_object() -> None:
    matcher = webhook(rule(), objectSelector={"matchLabels": {"a": "b"}})
    labelled = {"metadata": {"labels": {"a": "b"}}}
    unlabelled = {"metadata": {}}
    assert matcher.selects(unlabelled, labelled)
    assert matcher.selects(labelled, None)
    assert not matcher.selects(unlabelled, None)


def test_namespace_write_is_matched_by_its_new_labels() -> None:
    new = {"metadata": {"labels": {"a": "new"}}}
    old = {"metadata": {"labels": {"a": "old"}}}
    assert namespace_labels(RequestTarget("update", NAMESPACES), new, old) == {"a": "new"}
    assert namespace_labels(RequestTarget("delete", NAMESPACES), None, old) == {"a": "old"}
    assert namespace_labels(RequestTarget("update", PODS), new, old) == {"a": "old"}


def test_admission_configurations_are_exempt() -> None:
    group = "admissionregistration.k8s.io"
    kind = "ValidatingWebhookConfiguration"
    assert is_exempt(Resource(group, "v1", kind, f"{kind.lower()}s", namespaced=False))
    assert not is_exempt(PODS)
