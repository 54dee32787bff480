"""The ValidatingAdmissionPolicy and MutatingAdmissionPolicy plugins in the admission chain."""

import json
from typing import Any

import pytest

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme
from pybernetes.services.apiserver.admission.policies import (
    MutatingAdmissionPolicy,
    ValidatingAdmissionPolicy,
)
from pybernetes.services.apiserver.admission.policy_settings import PolicySettings
from pybernetes.services.apiserver.auth.authz import Authorizers
from pybernetes.services.apiserver.core import request_notes
from pybernetes.services.apiserver.core.served_resources import ServedResources
from pybernetes.services.apiserver.writing.admission_chain import Chain
from tests.support.admission import Objects, admission_attributes

GROUP = "admissionregistration.k8s.io/v1"
RULE = {"apiGroups": [""], "apiVersions": ["v1"], "operations": ["*"], "resources": ["configmaps"]}
NAMESPACE = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}}


def policy(kind: str, name: str, actions: tuple[str, ...] = (), **spec: Any) -> tuple[Json, Json]:
    """Return a policy for ConfigMaps, and a cluster-wide binding for it."""
    constraints = {"resourceRules": [RULE]}
    metadata = {"name": name}
    bound = {"policyName": name, "validationActions": [*actions]}
    return (
        {
            "apiVersion": GROUP,
            "kind": kind,
            "metadata": metadata,
            "spec": {"matchConstraints": constraints, **spec},
        },
        {"apiVersion": GROUP, "kind": f"{kind}Binding", "metadata": metadata, "spec": bound},
    )


def labels(name: str, expression: str, reinvocation: str = "Never") -> tuple[Json, Json]:
    """Return a policy that sets labels."""
    text = f"Object{{metadata: Object.metadata{{labels: {expression}}}}}"
    mutation = {"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": text}}
    kind = "MutatingAdmissionPolicy"
    return policy(kind, name, mutations=[mutation], reinvocationPolicy=reinvocation)


def chain(*policies: tuple[Json, Json]) -> Chain:
    objects = Objects(NAMESPACE, *(tree for pair in policies for tree in pair))
    settings = PolicySettings(
        objects=objects,
        resources=ServedResources(scheme.load()),
        authorizers=lambda: Authorizers(()),
    )
    return Chain((MutatingAdmissionPolicy(settings),), (ValidatingAdmissionPolicy(settings),))


async def admit(admission_chain: Chain, **parts: Any) -> Json:
    """Run a new ConfigMap through the chain and return the result."""
    attributes = admission_attributes("ConfigMap", **parts)
    stages = admission_chain.of("create", attributes.resource)
    await stages.admit(attributes)
    await stages.validate(attributes)
    assert attributes.new is not None
    return attributes.new


@pytest.mark.parametrize(("reinvocation", "seen"), [("Never", "0"), ("IfNeeded", "1")])
async def test_policy_is_reinvoked_after_other_mutations_if_needed(
    reinvocation: str, seen: str
) -> None:
    first = labels("a", "{'seen': has(object.metadata.labels) ? '1' : '0'}", reinvocation)
    result = await admit(chain(first, labels("b", "{'b': 'yes'}")))
    assert result["metadata"]["labels"] == {"seen": seen, "b": "yes"}


async def test_failed_validation_is_denied_warned_or_audited() -> None:
    validation = {"expression": "has(object.data)", "message": "it is empty"}
    admission_chain = chain(
        *(
            policy("ValidatingAdmissionPolicy", name, (name,), validations=[validation])
            for name in ("Audit", "Warn")
        )
    )
    notes = request_notes.begin()
    await admit(admission_chain)
    assert notes.warnings == [
        "Validation failed for ValidatingAdmissionPolicy 'Warn' with binding 'Warn': it is empty"
    ]
    assert notes.annotations == {
        "validation.policy.admission.k8s.io/validation_failure": '[{"message":"it is empty",'
        '"policy":"Audit","binding":"Audit","expressionIndex":0,"validationActions":["Audit"]}]'
    }
    denying = policy("ValidatingAdmissionPolicy", "p", ("Deny",), validations=[validation])
    with pytest.raises(ApiError) as caught:
        await admit(chain(denying))
    status = caught.value.to_status()
    message = "ValidatingAdmissionPolicy 'p' with binding 'p' denied request: it is empty"
    assert (status["code"], status["reason"]) == (422, "Invalid")
    assert status["message"] == f'configmaps "web" is forbidden: {message}'
    assert status["details"]["causes"] == [{"message": message}]


async def test_expressions_can_use_the_authorizer() -> None:
    text = "authorizer.serviceAccount('a', 'b').group('').resource('pods').check('get').allowed()"
    validations = [{"expression": text}, {"expression": f"!{text}"}]
    authorizer_policy = policy("ValidatingAdmissionPolicy", "p", ("Deny",), validations=validations)
    with pytest.raises(ApiError, match="failed expression: authorizer.serviceAccount"):
        await admit(chain(authorizer_policy))


def test_unmatched_requests_skip_the_policy_plugins() -> None:
    admission_chain = chain(labels("a", "{'a': 'b'}"))
    assert admission_chain.of("create", admission_attributes("ConfigMap").resource)
    assert not admission_chain.of("create", admission_attributes("Secret").resource)
    assert not chain().of("create", admission_attributes("ConfigMap").resource)


async def test_audit_annotation_lists_the_first_fifty_failures() -> None:
    validations = [{"expression": "false"}] * 51
    notes = request_notes.begin()
    await admit(
        chain(policy("ValidatingAdmissionPolicy", "p", ("Audit",), validations=validations))
    )
    (text,) = notes.annotations.values()
    assert [each["expressionIndex"] for each in json.loads(text)] == list(range(50))


def adding(path: str, value: str, **spec: Any) -> tuple[Json, Json]:
    """Return a policy whose JSON patch adds a value, which is given in CEL."""
    text = f"[JSONPatch{{op: 'add', path: '{path}', value: {value}}}]"
    mutation = {"patchType": "JSONPatch", "jsonPatch": {"expression": text}}
    return policy("MutatingAdmissionPolicy", "adds", mutations=[mutation], **spec)


@pytest.mark.parametrize(
    ("path", "error"),
    [("/colour", 'strict decoding error: unknown field "colour"'), ("/data", "cannot unmarshal")],
)
async def test_a_patch_that_breaks_the_schema_cannot_be_ignored(path: str, error: str) -> None:
    ignored = adding(path, "'red'", failurePolicy="Ignore")
    with pytest.raises(ApiError, match=f"^Internal error occurred: .*{error}") as caught:
        await admit(chain(ignored))
    assert caught.value.http_code == 500


async def test_a_failed_mutation_is_invalid_and_a_misconfigured_policy_forbidden() -> None:
    failing = adding("/data", "object.missing")
    missing_kind = {"apiVersion": "example.com/v1", "kind": "Missing"}
    misconfigured = policy("MutatingAdmissionPolicy", "later", paramKind=missing_kind)
    for policies, reason, start in (
        ([failing], "Invalid", "policy 'adds' with binding 'adds' denied request: "),
        ([failing, misconfigured], "Forbidden", 'policy "later" denied request: failed to conf'),
    ):
        with pytest.raises(ApiError, match=f"^{start}") as caught:
            await admit(chain(*policies))
        status = caught.value.to_status()
        assert (status["code"], status["reason"]) == (403, reason)
        assert len(status["details"]["causes"]) == len(policies)


def test_no_policy_applies_to_a_review() -> None:
    everything = {"resourceRules": [{key: ["*"] for key in RULE}]}
    admission_chain = chain(policy("ValidatingAdmissionPolicy", "p", matchConstraints=everything))
    review = admission_attributes("TokenReview", "authentication.k8s.io/v1")
    assert admission_chain.of("create", admission_attributes("Secret").resource)
    assert not admission_chain.of("create", review.resource)
