"""Parsing and validation of an AuthorizationConfiguration, with Kubernetes' messages."""

from typing import Any

from pybernetes.services.apiserver.core.auth.authorization_settings import Condition, read


class Sentence:
    def __init__(self, text: str) -> None:
        if "?" in text:
            raise ValueError("compilation failed: no question")
        self.text = text

    def value(self, variable: dict[str, Any]) -> Any:
        return self.text in variable


def compile_(text: str) -> Condition:
    return Sentence(text)


def faults(*authorizers: dict[str, Any]) -> list[str]:
    _, causes = read({"authorizers": list(authorizers)}, compile_)
    return [f"{cause.field}: {cause.message}" for cause in causes]


def webhook(**change: Any) -> dict[str, Any]:
    whole = {
        "timeout": "3s",
        "authorizedTTL": "1m",
        "subjectAccessReviewVersion": "v1",
        "failurePolicy": "NoOpinion",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/etc/webhook"},
    }
    return {"type": "Webhook", "name": "w", "webhook": {**whole, **change}}


def test_the_chain_is_as_it_is_written() -> None:
    modes, causes = read({"authorizers": [webhook(), {"type": "RBAC", "name": "r"}]}, compile_)
    assert not causes
    assert [(mode.type, mode.name) for mode in modes] == [("Webhook", "w"), ("RBAC", "r")]
    asked = modes[0].webhook
    assert asked is not None
    assert (asked.timeout_s, asked.allowed_s, asked.refused_s) == (3, 60, 30)
    assert not asked.denies_on_failure


def test_what_makes_no_sense_is_refused() -> None:
    assert faults() == [
        "authorizers: Required value: at least one authorization mode must be defined"
    ]
    rbac = {"type": "RBAC", "name": "r"}
    assert faults(rbac, rbac) == ['authorizers[1].type: Duplicate value: "RBAC"']
    assert faults({"type": "Webhook", "name": "w"}) == [
        "authorizers[0].webhook: Required value: required when type=Webhook"
    ]
    assert faults(webhook(timeout="31s")) == [
        'authorizers[0].timeout: Invalid value: "31s": must be > 0s and <= 30s'
    ]
    condition = {"matchConditions": [{"expression": "a?"}]}
    assert faults(webhook(**condition, matchConditionSubjectAccessReviewVersion="v1")) == [
        'authorizers[0].matchConditions[0].expression: Invalid value: "a?": compilation failed: '
        "no question"
    ]
