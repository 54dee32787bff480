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
SPACES = Resource("", "v1", "Namespace", "namespaces", namespaced=False)
NEW = Resource("autoscaling", "v2", "HorizontalPodAutoscaler", "hpas", namespaced=True)
OLD = Resource("autoscaling", "v1", "HorizontalPodAutoscaler", "hpas", namespaced=True)


def rule(**parts: Any) -> Json:
    every: Json = {"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"]}
    return {**every, "resources": ["*"], **parts}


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
def test_resources_and_their_subresources(resources: list[str], plain: bool, log: bool) -> None:
    found = webhook(rule(resources=resources))
    # As in Kubernetes, `pods/*` also matches the pod itself, whose subresource is empty.
    whole = plain or resources == ["pods/*"]
    assert (found.matched(RequestTarget("create", PODS), ()) is not None) == whole
    assert (found.matched(RequestTarget("create", PODS, "log"), ()) is not None) == log


@pytest.mark.parametrize(
    ("parts", "place", "is_meant"),
    [
        ({"operations": ["CREATE", "CONNECT"]}, RequestTarget("connect", PODS, "exec"), False),
        ({"operations": ["CREATE"]}, RequestTarget("update", PODS), False),
        ({"apiGroups": ["apps"]}, RequestTarget("create", PODS), False),
        ({"apiGroups": [""]}, RequestTarget("create", PODS), True),
        ({"apiVersions": ["v2"]}, RequestTarget("create", PODS), False),
        ({"scope": "Cluster"}, RequestTarget("create", PODS), False),
        ({"scope": "Cluster"}, RequestTarget("create", NODES), True),
        ({"scope": "Cluster"}, RequestTarget("create", SPACES), True),
        ({"scope": "Namespaced"}, RequestTarget("create", SPACES), False),
    ],
)
def test_every_part_of_a_rule_must_fit(parts: Json, place: RequestTarget, is_meant: bool) -> None:
    assert (webhook(rule(**parts)).matched(place, ()) is not None) == is_meant


def test_other_versions_of_the_same_objects_are_meant_unless_the_policy_is_exact() -> None:
    old = rule(apiGroups=["autoscaling"], apiVersions=["v1"])
    place = RequestTarget("create", NEW)
    assert webhook(old).matched(place, [OLD]) == OLD
    assert webhook(old, matchPolicy="Exact").matched(place, [OLD]) is None
    assert webhook(old, rule(apiVersions=["v2"])).matched(place, [OLD]) == NEW


def test_no_rule_means_nothing_to_a_webhook_and_everything_to_a_policy() -> None:
    place = RequestTarget("create", PODS)
    assert webhook().matched(place, ()) is None
    assert Matcher({}).matched(place, ()) == PODS


def test_names_and_exceptions_of_policies() -> None:
    place = RequestTarget("create", PODS)
    named = Matcher({"resourceRules": [rule(resourceNames=["a"])]})
    assert [named.matched(place, (), name) for name in ("a", "b", None)] == [PODS, None, PODS]
    excepted = Matcher({"excludeResourceRules": [rule(resourceNames=["a"])]})
    assert [excepted.matched(place, (), name) for name in ("a", "b", None)] == [None, PODS, PODS]
    assert Matcher({"excludeResourceRules": [rule()]}).matched(place, ()) is None


def test_selectors_look_at_the_old_object_too() -> None:
    found = webhook(rule(), objectSelector={"matchLabels": {"a": "b"}})
    marked, plain = {"metadata": {"labels": {"a": "b"}}}, {"metadata": {}}
    assert found.selects(plain, marked)
    assert found.selects(marked, None)
    assert not found.selects(plain, None)


def test_a_namespace_that_is_written_has_the_labels_that_it_will_have() -> None:
    new, old = {"metadata": {"labels": {"a": "new"}}}, {"metadata": {"labels": {"a": "old"}}}
    assert namespace_labels(RequestTarget("update", SPACES), new, old) == {"a": "new"}
    assert namespace_labels(RequestTarget("delete", SPACES), None, old) == {"a": "old"}
    assert namespace_labels(RequestTarget("update", PODS), new, old) == {"a": "old"}


def test_configurations_of_admission_are_nobodys_concern() -> None:
    group = "admissionregistration.k8s.io"
    kind = "ValidatingWebhookConfiguration"
    assert is_exempt(Resource(group, "v1", kind, f"{kind.lower()}s", namespaced=False))
    assert not is_exempt(PODS)
