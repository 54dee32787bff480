"""Audit policy: the first matching rule sets a request's audit level."""

from typing import Any

import pytest

from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.core.audit.policy import LEVELS, Policy, check
from pybernetes.services.apiserver.core.auth.grants import Access

BOB = User("bob", ("dev",))
SECRET = Access(verb="get", resource="secrets", namespace="a", name="x")
SCALE = Access(verb="update", group="apps", resource="deployments", subresource="scale")
HEALTH = Access(verb="get", path="/healthz/ping")


@pytest.mark.parametrize(
    ("rule", "covered"),
    [
        ({}, [SECRET, SCALE, HEALTH]),
        ({"users": ["eve"]}, []),
        ({"userGroups": ["dev", "ops"]}, [SECRET, SCALE, HEALTH]),
        ({"verbs": ["get"]}, [SECRET, HEALTH]),
        ({"namespaces": ["a"]}, [SECRET]),
        ({"namespaces": [""]}, [SCALE]),
        ({"resources": [{"group": ""}]}, [SECRET]),
        ({"resources": [{"group": "*", "resources": ["*"]}]}, [SECRET, SCALE]),
        ({"resources": [{"group": "apps", "resources": ["deployments"]}]}, []),
        ({"resources": [{"group": "apps", "resources": ["deployments/*"]}]}, [SCALE]),
        ({"resources": [{"group": "apps", "resources": ["*/scale"]}]}, [SCALE]),
        ({"resources": [{"resources": ["secrets"], "resourceNames": ["y"]}]}, []),
        ({"nonResourceURLs": ["/healthz*"]}, [HEALTH]),
        ({"nonResourceURLs": ["/healthz"]}, []),
    ],
)
def test_a_rule_covers_what_all_its_fields_allow(
    rule: dict[str, Any], covered: list[Access]
) -> None:
    policy = Policy({"rules": [{"level": "Metadata", **rule}]})
    assert [each for each in (SECRET, SCALE, HEALTH) if policy.detail(BOB, each).level] == covered


def test_what_rules_leave_out_adds_up_and_the_first_decides() -> None:
    policy = Policy(
        {
            "omitStages": ["RequestReceived"],
            "omitManagedFields": True,
            "rules": [
                {"level": "Request", "verbs": ["get"], "omitStages": ["Panic"]},
                {"level": "RequestResponse", "omitManagedFields": False},
            ],
        }
    )
    detail = policy.detail(BOB, SECRET)
    assert LEVELS[detail.level] == "Request"
    assert detail.omitted_stages == {"RequestReceived", "Panic"}
    assert detail.omits_managed_fields
    assert not policy.detail(BOB, SCALE).omits_managed_fields


def test_a_policy_that_makes_no_sense_is_refused() -> None:
    def complaints(*rules: dict[str, Any], **rest: Any) -> list[str]:
        return [f"{each.field}: {each.message}" for each in check({"rules": list(rules), **rest})]

    assert complaints() == ["rules: Required value: loaded illegal policy with 0 rules"]
    assert complaints({}) == ["rules[0].level: Required value"]
    [said] = complaints({"level": "All"})
    assert said.startswith('rules[0].level: Unsupported value: "All": supported values: "None"')
    [said] = complaints({"level": "None", "nonResourceURLs": ["/a*b"]})
    assert "wildcards '*' must be the final character" in said
    [said] = complaints({"level": "None", "nonResourceURLs": ["/a"], "namespaces": ["a"]})
    assert "rules cannot apply to both regular resources and non-resource URLs" in said
    [said] = complaints({"level": "None"}, omitStages=["Late"])
    assert said.startswith('omitStages[0]: Invalid value: "Late": allowed stages are')
