"""certificates.k8s.io/v1 PodCertificateRequest: a node asks a signer for a pod's certificate.

The spec is immutable, and the status is written once. `admission/signers.py` checks who writes it,
and when.

spec.stubPKCS10Request holds a certificate signing request with the pod's public key.

Source: Kubernetes pkg/registry/certificates/podcertificaterequest, pkg/apis/certificates.
"""

import base64
from collections.abc import Mapping
from typing import ClassVar, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Strategy
from ..rules import certificate_rules, checks, condition_rules, issued_certificates
from ..rules.checks import Causes
from ..rules.issued_certificates import LIFETIME_S_MIN

UID_BYTES_MAX: Final = 128
STUB_BYTES_MAX: Final = 10 * 1024
RSA_BITS: Final = (3072, 4096)

_STUB_REQUEST_PATH: Final = issued_certificates.STUB
_CURVES: Final = ("secp256r1", "secp384r1", "secp521r1")
_FINAL_STATES: Final = ("Issued", "Denied", "Failed")
_SIGNER_PATH = "spec.signerName"
_ANNOTATIONS_PATH = "spec.unverifiedUserAnnotations"
_CONDITIONS_PATH: Final = "status.conditions"


class PodCertificateRequests(Strategy):
    """certificates.k8s.io/v1 PodCertificateRequest."""

    skips_schema_validation = True
    needs_resource_version = True
    has_status = True
    status_preserves = OBJECT_METADATA
    field_paths: ClassVar[Mapping[str, str]] = {
        path: path for path in ("metadata.name", _SIGNER_PATH, "spec.podName", "spec.nodeName")
    }
    columns = (
        cols.NAME,
        cols.at("PodName", "spec.podName"),
        cols.at("ServiceAccountName", "spec.serviceAccountName"),
        cols.at("NodeName", "spec.nodeName"),
        cols.at("SignerName", _SIGNER_PATH),
        cols.computed(
            "State",
            lambda obj: _final_state(obj) or "Pending",
            "Whether the request is pending, issued, denied or failed.",
        ),
        cols.computed(
            "UnverifiedUserAnnotations",
            lambda obj: cols.label_text(trees.dict_at(obj, _ANNOTATIONS_PATH)),
            "What the pod's author passes to the signer.",
        ),
    )

    def validate_create(self, obj: Json) -> Causes:
        """Validate the signer, the identity, the lifetime and the key."""
        signer = trees.text_at(obj, _SIGNER_PATH)
        yield from certificate_rules.signer_name(_SIGNER_PATH, signer)
        yield from certificate_rules.user_annotations(
            _ANNOTATIONS_PATH, trees.dict_at(obj, _ANNOTATIONS_PATH)
        )
        for identity_part in ("pod", "serviceAccount", "node"):
            name_field = f"spec.{identity_part}Name"
            uid_field = f"spec.{identity_part}UID"
            yield from checks.named(
                name_field, trees.text_at(obj, name_field), names.dns1123_subdomain_errors
            )
            if not trees.text_at(obj, uid_field):
                yield checks.invalid(uid_field, "", "must not be empty")
            yield from checks.at_most_bytes(uid_field, trees.text_at(obj, uid_field), UID_BYTES_MAX)
        lifetime_field = "spec.maxExpirationSeconds"
        limit_s = certificate_rules.lifetime_s_max(signer)
        lifetime_s = trees.int_at(obj, lifetime_field)
        if not LIFETIME_S_MIN <= lifetime_s <= limit_s:
            detail = f"must be in the range [{LIFETIME_S_MIN}, {limit_s}]"
            yield checks.invalid(lifetime_field, lifetime_s, detail)
        yield from _validate_stub_request(base64.b64decode(trees.text_at(obj, _STUB_REQUEST_PATH)))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The status may only change from pending to issued, denied or failed."""
        yield from checks.immutable("spec", new.get("spec"), old.get("spec"))
        status = trees.dict_at(new, "status")
        if status == trees.dict_at(old, "status"):
            return
        if errors := list(_validate_conditions(trees.list_at(new, _CONDITIONS_PATH))):
            yield from errors
        elif _final_state(old):
            detail = "immutable after PodCertificateRequest is issued, denied, or failed"
            yield checks.invalid_unshown("status", detail)
        elif _final_state(new) == "Issued":
            yield from issued_certificates.validate(new)
        elif any(trees.without(status, "conditions").values()):  # another status field is set
            if _final_state(new):
                detail = (
                    "non-condition status fields must be empty when denying or failing the "
                    "PodCertificateRequest"
                )
            else:
                detail = (
                    'status is immutable unless transitioning to "Issued", "Denied", or "Failed"'
                )
            yield checks.invalid_unshown("status", detail)


def _final_state(obj: Json) -> str:
    """Return the type of the only condition (Issued, Denied or Failed), or "" while pending."""
    return next((condition["type"] for condition in trees.list_at(obj, _CONDITIONS_PATH)), "")


def _validate_conditions(conditions: list[Json]) -> Causes:
    has_final_state = False
    for index, condition in enumerate(conditions):
        path = f"{_CONDITIONS_PATH}.[{index}]"
        condition_type = condition.get("type") or ""
        if condition_type not in _FINAL_STATES:
            yield checks.not_supported(f"{path}.type", condition_type, _FINAL_STATES)
            continue
        if has_final_state:
            detail = 'There may be at most one condition with type "Issued", "Denied", or "Failed"'
            yield checks.invalid(f"{path}.type", condition_type, detail)
        has_final_state = True
        yield from checks.unset_or_one_of(f"{path}.status", condition.get("status", ""), ("True",))
    yield from condition_rules.conditions(_CONDITIONS_PATH, conditions, is_declarative=True)


def _validate_stub_request(der: bytes) -> Causes:
    """Validate the key and the signature of a PKCS #10 request; its content is up to the signer."""
    # Imported here, because `cryptography` is slow to import.
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

    if not der:
        detail = "exactly one of (stubPKCS10Request) or (pkixPublicKey, proofOfPossession)"
        yield checks.invalid_unshown("spec", f"{detail} must be set")
        return
    if len(der) > STUB_BYTES_MAX:
        yield checks.too_long(_STUB_REQUEST_PATH, STUB_BYTES_MAX)
        return
    try:
        request = x509.load_der_x509_csr(der)
    except ValueError, x509.InvalidVersion:
        yield checks.invalid_unshown(_STUB_REQUEST_PATH, "must be a valid PKCS#10 CSR")
        return
    key = issued_certificates.public_key(request)
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name not in _CURVES:
        detail = "elliptic public keys must use curve P256, P384, or P521"
        curve = key.curve.name.replace("secp224r1", "P-224")  # Go's name for it
        yield checks.invalid(_STUB_REQUEST_PATH, f"curve {curve}", detail)
    elif isinstance(key, rsa.RSAPublicKey) and key.key_size not in RSA_BITS:
        detail = "RSA keys must have modulus size 3072 or 4096"
        yield checks.invalid(_STUB_REQUEST_PATH, f"{key.key_size}-bit modulus", detail)
    elif not isinstance(
        key, ec.EllipticCurvePublicKey | rsa.RSAPublicKey | ed25519.Ed25519PublicKey
    ):
        detail = "unknown public key type; supported types are Ed25519, ECDSA, and RSA"
        yield checks.invalid_unshown(_STUB_REQUEST_PATH, detail)
    elif not request.is_signature_valid:
        yield checks.invalid_unshown(_STUB_REQUEST_PATH, "invalid signature")


STRATEGY: Final = PodCertificateRequests()
