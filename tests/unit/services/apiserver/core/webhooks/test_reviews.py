"""Parsing of admission webhook responses."""

import base64
from typing import Any

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.webhooks import replies, reviews

ENVELOPE: Json = {"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1"}
ALLOWED: Json = {"uid": "1", "allowed": True}
PATCH = base64.b64encode(b'[{"op": "remove", "path": "/a"}]').decode()


def read(response: Any, *, version: str = "v1", is_mutating: bool = True) -> reviews.Verdict:
    review = {**ENVELOPE, "response": response}
    return reviews.verdict(version, "1", review, is_mutating=is_mutating)


def test_v1_and_v1beta1_responses_are_parsed() -> None:
    verdict = read({"uid": "1", "allowed": True, "patch": PATCH, "patchType": "JSONPatch"})
    assert (verdict.is_allowed, verdict.patch) == (True, [{"op": "remove", "path": "/a"}])
    old = reviews.verdict(
        "v1beta1", "1", {"response": {"allowed": True, "patch": PATCH}}, is_mutating=True
    )
    assert old.patch == verdict.patch


def test_null_is_an_empty_patch_list_or_map() -> None:
    nulls = dict.fromkeys(("status", "warnings", "auditAnnotations"))
    patch = {"patch": base64.b64encode(b"null").decode(), "patchType": "JSONPatch"}
    verdict = read({"uid": "1", "allowed": True, **patch, **nulls})
    assert verdict == reviews.Verdict(True, {}, [], (), {})


def test_a_denial_with_an_undecodable_patch_is_not_a_failed_call() -> None:
    assert not read({"uid": "1", "patch": "e30=", "patchType": "JSONPatch"}).is_allowed


@pytest.mark.parametrize(
    ("response", "is_mutating", "expected"),
    [
        ({"uid": "1", "allowed": "true"}, True, "cannot unmarshal string"),
        (None, True, "webhook response was absent"),
        ({"uid": "2"}, True, 'expected response.uid="1", got "2"'),
        ({"uid": "1", "patch": PATCH}, True, "response.patch but not response.patchType"),
        ({"uid": "1", "patchType": "JSONPatch"}, True, "response.patchType but not response.patch"),
        ({"uid": "1", "patch": PATCH, "patchType": ""}, True, 'invalid response.patchType of ""'),
        ({**ALLOWED, "patch": PATCH, "patchType": "x"}, True, 'unsupported patch type "x"'),
        ({**ALLOWED, "patch": "e30=", "patchType": "JSONPatch"}, True, "undecodable patch"),
        ({"uid": "1", "patch": PATCH}, False, "validating webhook may not return response.patch"),
    ],
)
def test_invalid_responses_are_rejected(response: Any, is_mutating: bool, expected: str) -> None:
    with pytest.raises(ValueError, match=expected):
        read(response, is_mutating=is_mutating)


def test_response_without_the_admission_review_kind_is_rejected() -> None:
    with pytest.raises(ValueError, match="expected webhook response of admission.k8s.io/v1, Kind"):
        reviews.verdict("v1", "1", {"response": {"uid": "1"}}, is_mutating=True)


@pytest.mark.parametrize(
    ("status", "message", "code"),
    [
        ({}, "without explanation", 400),
        ({"message": "no", "code": 418}, ": no", 418),
        ({"reason": "Forbidden", "code": 200}, ": Forbidden", 400),
    ],
)
def test_denial_names_the_webhook(status: Json, message: str, code: int) -> None:
    error = reviews.refusal("a.b.c", status)
    text = 'admission webhook "a.b.c" denied the request'
    assert error.message == (f"{text} {message}" if not status else f"{text}{message}")
    assert (error.http_code, error.to_status()["code"]) == (code, code)
    assert error.to_status()["status"] == "Failure"


@pytest.mark.parametrize(
    ("kind", "sound", "malformed"),
    [
        ("AdmissionReview", {"uid": "1", "object": 1, "dryRun": None}, {"dryRun": "False"}),
        ("AdmissionReview", {"kind": {"kind": "Pod"}, "unknown": 1}, {"kind": "Pod"}),
        ("AdmissionReview", None, "{}"),
        ("ConversionReview", {"objects": [{}]}, {"objects": {}}),
    ],
)
def test_an_echoed_request_must_have_the_types_of_a_request(kind, sound, malformed) -> None:
    replies.check_echo({"request": sound}, kind)
    with pytest.raises(ValueError, match="cannot unmarshal"):
        replies.check_echo({"request": malformed}, kind)
