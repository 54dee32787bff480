"""Parsing and validation of an AuthorizationConfiguration, with Kubernetes' messages."""

from typing import Any

from pybernetes.services.apiserver.core.auth.authorization_settings import Condition, read


class FakeCondition:
    def __init__(self, text: str) -> None:
        if "?" in text:
            raise ValueError("compilation failed: no question")
        self.text = text

    def value(self, variable: dict[str, Any]) -> Any:
        return self.text in variable


def compile_(text: str) -> Condition:
    return FakeCondition(text)


def errors(*authorizers: dict[str, Any]) -> list[str]:
    _, causes = read({"authorizers": list(authorizers)}, compile_)
    return [f"{cause.field}: {cause.message}" for cause in causes]


def webhook(**change: Any) -> dict[str, Any]:
    defaults = {
        "timeout": "3s",
        "authorizedTTL": "1m",
        "subjectAccessReviewVersion": "v1",
        "failurePolicy": "NoOpinion",
        "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/etc/webhook"},
    }
    return {"type": "Webhook", "name": "w", "webhook": {**defaults, **change}}


def test_authorizers_are_parsed_in_order() -> None:
    modes, causes = read({"authorizers": [webhook(), {"type": "RBAC", "name": "r"}]}, compile_)
    assert not causes
    assert [(mode.type, mode.name) for mode in modes] == [("Webhook", "w"), ("RBAC", "r")]
    settings = modes[0].webhook
    assert settings is not None
    assert (settings.timeout_s, settings.allowed_s, settings.refused_s) == (3, 60, 30)
    assert not settings.denies_on_failure


def test_invalid_configuration_is_rejected() -> None:
    assert errors() == [
        "authorizers: Required value: at least one authorization mode must be defined"
    ]
    rbac = {"type": "RBAC", "name": "r"}
    assert errors(rbac, rbac) == ['authorizers[1].type: Duplicate value: "RBAC"']
    assert errors({"type": "Webhook", "name": "w"}) == [
        "authorizers[0].webhook: Required value: required when type=Webhook"
    ]
    assert errors(webhook(timeout="31s")) == [
        'authorizers[0].timeout: Invalid value: "31s": must be > 0s and <= 30s'
    ]
    condition = {"matchConditions": [{"expression": "a?"}]}
    assert errors(webhook(**condition, matchConditionSubjectAccessReviewVersion="v1")) == [
        'authorizers[0].matchConditions[0].expression: Invalid value: "a?": compilation failed: '
        "no question"
    ]
