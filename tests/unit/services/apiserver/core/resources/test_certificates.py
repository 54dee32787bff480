"""Validation of CertificateSigningRequests, and their approval and status subresources."""

import base64
from pathlib import Path
from typing import Any

import pytest

from pybernetes.cluster.pki import issuer
from pybernetes.services.apiserver.core.rules.certificate_rules import chain_fault
from tests.support.gateway_lab import certificate
from tests.support.sample_kinds import certificate_request

from .conftest import Validator

Tree = dict[str, Any]

CSR: Tree = {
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
CONDITION_TIMES: Tree = {"lastUpdateTime": NOW, "lastTransitionTime": NOW}


@pytest.mark.parametrize(
    ("changes", "messages"),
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
def test_invalid_csr_reports_all_errors_in_order(
    validator: Validator, changes: Tree, messages: list[str]
) -> None:
    assert validator.create_errors(CSR, changes) == messages


def test_approval_sets_conditions_and_status_sets_the_certificate(
    validator: Validator, tmp_path: Path
) -> None:
    csr = validator.create(CSR)
    decision = {"status": {"conditions": [APPROVED], "certificate": "QUJD"}, "spec.usages": []}
    approved = validator.update(csr, decision, "approval")
    assert approved["status"] == {"conditions": [APPROVED | CONDITION_TIMES]}
    assert approved["spec"] == csr["spec"]
    chain = base64.b64encode(issuer.make_ca(tmp_path).file.read_bytes()).decode()
    issued = validator.update(approved, {"status.certificate": chain}, "status")
    assert issued["status"] == {"conditions": [APPROVED | CONDITION_TIMES], "certificate": chain}


@pytest.mark.parametrize(
    ("status", "subresource", "messages"),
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
def test_invalid_condition_or_certificate_update_is_rejected(
    validator: Validator, status: Tree, subresource: str, messages: list[str]
) -> None:
    approved = validator.update(
        validator.create(CSR), {"status": {"conditions": [APPROVED]}}, "approval"
    )
    assert validator.stored_update_errors(approved, {"status": status}, subresource) == messages


PEM = certificate("signer").chain
NOT_BASE64 = b"-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize(
    ("chain", "fault"),
    [
        (b"a comment\n" + PEM + NOT_BASE64, ""),
        (b"not at the start of a line: " + PEM, "must contain at least one CERTIFICATE PEM block"),
        (
            PEM.replace(b"-----\n", b"-----\nName: value\n\n", 1),
            "no PEM block headers are permitted",
        ),
        (PEM + NOT_BASE64.replace(b"!", b"QUJD"), "x509: malformed certificate"),
    ],
    ids=["skipped", "indented", "headers", "malformed"],
)
def test_a_chain_is_read_as_go_reads_it(chain: bytes, fault: str) -> None:
    assert chain_fault(chain) == fault
