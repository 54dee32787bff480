"""Validation of CertificateSigningRequests, and their approval and status subresources."""

import base64
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki import issuer
from tests.support.sample_kinds import certificate_request

from .conftest import Judge

Tree = dict[str, Any]

ASKED: Tree = {
    "apiVersion": "certificates.k8s.io/v1",
    "kind": "CertificateSigningRequest",
    "spec": {
        "request": certificate_request(),
        "signerName": "kubernetes.io/kube-apiserver-client",
        "usages": ["client auth"],
    },
}
APPROVED: Tree = {"type": "Approved", "status": "True", "reason": "Ok"}
NOW = "2026-01-02T03:04:05Z"
DATED: Tree = {"lastUpdateTime": NOW, "lastTransitionTime": NOW}


@pytest.mark.parametrize(
    ("changes", "said"),
    [
        (
            {"spec.request": "AAAA", "spec.usages": [], "spec.expirationSeconds": 5},
            [
                'spec.request: Invalid value: "AAAA": PEM block type must be CERTIFICATE REQUEST',
                "spec.usages: Required value",
                "spec.expirationSeconds: Invalid value: 5: may not specify a duration less than "
                "600 seconds (10 minutes)",
            ],
        ),
        (
            {"spec.usages": ["any", "any"], "spec.signerName": "mine"},
            [
                'spec.usages[1]: Duplicate value: "any"',
                'spec.signerName: Invalid value: "mine": must be a fully qualified domain and path '
                "of the form 'example.com/signer-name'",
            ],
        ),
        (
            {"spec.signerName": "here/mine"},
            [
                'spec.signerName: Invalid value: "here": should be a domain with at least two '
                "segments separated by dots"
            ],
        ),
        (
            {"spec.signerName": "kubernetes.io/legacy-unknown"},
            [
                'spec.signerName: Invalid value: "kubernetes.io/legacy-unknown": the legacy '
                "signerName is not allowed via this API version"
            ],
        ),
    ],
)
def test_a_bad_one_hears_all_that_is_wrong_in_order(
    judge: Judge, changes: Tree, said: list[str]
) -> None:
    assert judge.faults(ASKED, changes) == said


def test_an_approval_decides_and_a_status_brings_the_certificate(
    judge: Judge, tmp_path: Path
) -> None:
    asked = judge.made(ASKED)
    decision = {"status": {"conditions": [APPROVED], "certificate": "QUJD"}, "spec.usages": []}
    approved = judge.updated(asked, decision, "approval")
    assert approved["status"] == {"conditions": [APPROVED | DATED]}
    assert approved["spec"] == asked["spec"]
    chain = base64.b64encode(issuer.make_ca(tmp_path).file.read_bytes()).decode()
    issued = judge.updated(approved, {"status.certificate": chain}, "status")
    assert issued["status"] == {"conditions": [APPROVED | DATED], "certificate": chain}


@pytest.mark.parametrize(
    ("status", "subresource", "said"),
    [
        (
            {"conditions": [{"type": "Denied", "status": "True"}]},
            "approval",
            ['status.conditions: Forbidden: updates may not remove a condition of type "Approved"'],
        ),
        (
            {"conditions": [APPROVED, {"type": "Denied", "status": "True"}]},
            "approval",
            [
                'status.conditions: Invalid value: "Denied": Approved and Denied conditions are '
                "mutually exclusive"
            ],
        ),
        (
            {"conditions": [APPROVED, {"type": "Failed", "status": "False"}]},
            "status",
            ['status.conditions[1].status: Unsupported value: "False": supported values: "True"'],
        ),
        (
            {"conditions": [APPROVED], "certificate": "QUJD"},
            "status",
            [
                'status.certificate: Invalid value: "<certificate data>": must contain at least '
                "one CERTIFICATE PEM block"
            ],
        ),
    ],
)
def test_no_decision_is_taken_back_or_made_elsewhere(
    judge: Judge, status: Tree, subresource: str, said: list[str]
) -> None:
    approved = judge.updated(judge.made(ASKED), {"status": {"conditions": [APPROVED]}}, "approval")
    assert judge.refusal(approved, {"status": status}, subresource) == said
