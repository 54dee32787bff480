"""Validation of admission webhook configurations, policies and bindings."""

from typing import Any

import pytest

from .conftest import Validator

Tree = dict[str, Any]

GROUP = "admissionregistration.k8s.io/v1"
RULE: Tree = {
    "operations": ["CREATE"],
    "apiGroups": [""],
    "apiVersions": ["v1"],
    "resources": ["pods"],
}
WEBHOOKS: Tree = {
    "apiVersion": GROUP,
    "kind": "ValidatingWebhookConfiguration",
    "webhooks": [
        {
            "name": "pods.example.com",
            "clientConfig": {"url": "https://example.com/check"},
            "rules": [RULE],
            "sideEffects": "None",
            "admissionReviewVersions": ["v1"],
        }
    ],
}
POLICY: Tree = {
    "apiVersion": GROUP,
    "kind": "ValidatingAdmissionPolicy",
    "spec": {
        "matchConstraints": {"resourceRules": [RULE]},
        "validations": [{"expression": "true"}],
    },
}
MUTATION: Tree = {
    "apiVersion": GROUP,
    "kind": "MutatingAdmissionPolicy",
    "spec": {
        "matchConstraints": {"resourceRules": [RULE]},
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": "[JSONPatch{}]"}}],
        "reinvocationPolicy": "Never",
    },
}
BINDING: Tree = {
    "apiVersion": GROUP,
    "kind": "ValidatingAdmissionPolicyBinding",
    "spec": {"policyName": "p", "validationActions": ["Deny"]},
}
HOOK = "webhooks[0]"
CONFIG = f"{HOOK}.clientConfig"


@pytest.mark.parametrize(
    ("good", "changes", "messages"),
    [
        (
            WEBHOOKS,
            {
                f"{HOOK}.name": "short",
                f"{HOOK}.rules[0].operations": ["*", "CREATE"],
                f"{HOOK}.sideEffects": "Some",
                f"{HOOK}.timeoutSeconds": 31,
                f"{HOOK}.admissionReviewVersions": ["v7"],
            },
            [
                f'{HOOK}.name: Invalid value: "short": should be a domain with at least three '
                "segments separated by dots",
                f'{HOOK}.rules[0].operations: Invalid value: ["*","CREATE"]: if \'*\' is present, '
                "must not specify other operations",
                f'{HOOK}.sideEffects: Unsupported value: "Some": supported values: "None", '
                '"NoneOnDryRun"',
                f"{HOOK}.timeoutSeconds: Invalid value: 31: the timeout value must be between 1 "
                "and 30 seconds",
                f'{HOOK}.admissionReviewVersions: Invalid value: ["v7"]: must include at least one '
                "of v1, v1beta1",
            ],
        ),
        (
            WEBHOOKS,
            {f"{CONFIG}.url": "http://ann@example.com?a=b"},
            [
                f"{CONFIG}.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; "
                "desired format: https://host[/path]",
                f'{CONFIG}.url: Invalid value: "ann": user information is not permitted in the URL',
                f'{CONFIG}.url: Invalid value: "a=b": query parameters are not permitted in the '
                "URL",
            ],
        ),
        (
            WEBHOOKS,
            {CONFIG: {"service": {"namespace": "a", "path": "check//x", "port": 0}}},
            [
                f"{CONFIG}.service.namespace: Required value",
                f"{CONFIG}.service.port: Invalid value: 0: port is not valid: must be between 1 "
                "and 65535, inclusive",
                f"{CONFIG}.service.path: Invalid value: \"check//x\": must start with a '/'",
                f'{CONFIG}.service.path: Invalid value: "check//x": segment[1] may not be empty',
            ],
        ),
        (
            WEBHOOKS,
            {f"{HOOK}.rules[0].resources": ["pods/*", "pods/log", "*", "nodes"]},
            [
                f"{HOOK}.rules[0].resources[1]: Invalid value: \"pods/log\": if 'pods/*' is "
                "present, must not specify pods/log",
                f'{HOOK}.rules[0].resources: Invalid value: ["pods/*","pods/log","*","nodes"]: if '
                "'*' is present, must not specify other resources without subresources",
            ],
        ),
        (
            POLICY,
            {
                "spec.paramKind": {"apiVersion": "a/b/c", "kind": "Limit"},
                "spec.matchConstraints": None,
                "spec.variables": [{"name": "in", "expression": "1"}],
                "spec.validations": [{"expression": "true", "message": "a\nb", "reason": "Odd"}],
            },
            [
                'spec.paramKind.apiVersion: Invalid value: "a/b/c": unexpected GroupVersion '
                "string: a/b/c",
                "spec.matchConstraints: Required value",
                'spec.variables[0].name: Invalid value: "in": must be a valid CEL identifier',
                'spec.validations[0].message: Invalid value: "a\\nb": must not contain line breaks',
                'spec.validations[0].reason: Unsupported value: "Odd": supported values: '
                '"Forbidden", "Invalid", "RequestEntityTooLarge"',
            ],
        ),
        (
            POLICY,
            {
                "spec.matchConditions": [{"name": "a", "expression": "variables.a"}],
                "spec.variables": [{"name": "a", "expression": "1 + true"}],
                "spec.validations": [{"expression": "2", "messageExpression": "3"}],
                "spec.auditAnnotations": [{"key": "a", "valueExpression": "4"}],
            },
            [
                'spec.matchConditions[0].expression: Invalid value: "variables.a": compilation '
                "failed: ERROR: <input>:1:1: undeclared reference to 'variables' (in container "
                "'')\n | variables.a\n | ^",
                'spec.variables[0].expression: Invalid value: "1 + true": compilation failed: '
                "ERROR: <input>:1:3: found no matching overload for '_+_' applied to '(int, "
                "bool)'\n | 1 + true\n | ..^",
                'spec.validations[0].expression: Invalid value: "2": must evaluate to bool but '
                "got int",
                'spec.validations[0].messageExpression: Invalid value: "3": must evaluate to '
                "string but got int",
                'spec.auditAnnotations[0].valueExpression: Invalid value: "4": must evaluate to '
                "one of [string null_type] but got int",
            ],
        ),
        (
            MUTATION,
            {
                "spec.matchConstraints.resourceRules[0].operations": ["DELETE"],
                "spec.mutations[0]": {"patchType": "JSONPatch", "applyConfiguration": {}},
            },
            [
                'spec.matchConstraints.resourceRules.operations: Unsupported value: "DELETE": '
                'supported values: "*", "CONNECT", "CREATE", "UPDATE"',
                'spec.mutations[0].applyConfiguration: Invalid value: "{applyConfiguration}": must '
                "not be specified when patchType is JSONPatch",
                "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is "
                "JSONPatch",
            ],
        ),
        (
            BINDING,
            {"spec.validationActions": ["Deny", "Warn"], "spec.paramRef": {}},
            [
                "spec.paramRef: Required value: one of name or selector must be specified",
                "spec.paramRef.parameterNotFoundAction: Required value",
                'spec.validationActions: Invalid value: ["Deny","Warn"]: must not contain both '
                "Deny and Warn (repeating the same validation failure information in the API "
                "response and headers serves no purpose)",
            ],
        ),
    ],
)
def test_invalid_object_reports_all_errors_in_order(
    validator: Validator, good: Tree, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(good, {}) == []
    assert validator.create_errors(good, changes) == messages


def test_update_requires_a_resource_version(validator: Validator) -> None:
    with pytest.raises(Exception, match="must be specified for an update") as caught:
        validator.update(validator.create(WEBHOOKS), {"metadata.resourceVersion": None})
    assert str(caught.value) == (
        'validatingwebhookconfigurations.admissionregistration.k8s.io "x" is invalid: '
        "metadata.resourceVersion: Invalid value: 0: must be specified for an update"
    )
