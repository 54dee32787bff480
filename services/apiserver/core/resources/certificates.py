"""certificates.k8s.io/v1 CertificateSigningRequest (CSR).

The `approval` subresource approves or denies a CSR, irreversibly; the `status` subresource sets the
issued certificate.
Source: Kubernetes pkg/registry/certificates, pkg/apis/certificates/validation.
"""

import base64
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, ClassVar, Final

from pybernetes.machinery import names, timestamps, well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy, keep
from ..rules import certificate_rules, checks
from ..rules.checks import Causes
from ..rules.condition_rules import STATUSES

EXPIRATION_S_MIN: Final = 600

_DECISION_CONDITIONS: Final = ("Approved", "Denied")
_IRREVERSIBLE_CONDITIONS: Final = (*_DECISION_CONDITIONS, "Failed")
_REQUESTER_FIELDS: Final = ("username", "uid", "groups", "extra")
_USAGES: Final = (
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
)


def _duration_cell(obj: Json) -> str:
    seconds = trees.at(obj, "spec.expirationSeconds")
    return cols.human_duration(seconds) if seconds is not None else cols.NONE


def _condition_cell(obj: Json) -> str:
    types = {condition.get("type") for condition in trees.list_at(obj, "status.conditions")}
    state = next(
        (condition_type for condition_type in ("Denied", "Approved") if condition_type in types),
        "Pending",
    )
    if "Failed" in types:
        state += ",Failed"
    return state + ",Issued" if trees.at(obj, "status.certificate") else state


class CertificateSigningRequests(Strategy):
    """certificates.k8s.io/v1 CertificateSigningRequest."""

    skips_schema_validation = True
    has_status = True
    name_rule = staticmethod(names.path_segment_errors)
    field_paths: ClassVar[Mapping[str, str]] = {
        path: path for path in ("metadata.name", "spec.signerName")
    }
    columns = (
        cols.NAME,
        cols.AGE,
        cols.at("SignerName", "spec.signerName", cols.NONE),
        cols.at("Requestor", "spec.username"),
        cols.computed(
            "RequestedDuration",
            _duration_cell,
            "Requested lifetime of the certificate.",
        ),
        cols.computed(
            "Condition",
            _condition_cell,
            "Whether the CSR is pending, approved, denied, failed or issued.",
        ),
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Clear the status, and set the requester fields from the authenticated user."""
        super().prepare_for_create(obj, ctx)
        spec = trees.ensure(obj, "spec")
        for key in _REQUESTER_FIELDS:
            spec.pop(key, None)
        if (user := ctx.user) is not None:
            user_info: Json = {"username": user.name, "uid": user.uid, "groups": list(user.groups)}
            user_info["extra"] = {key: list(values) for key, values in user.extra}
            spec.update((key, value) for key, value in user_info.items() if value)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Reset the fields that this endpoint may not change, and timestamp the conditions."""
        if ctx.subresource not in ("approval", "status"):
            for key in ("spec", "status"):
                keep(new, old, key)
            return
        self.keep_all_but_status(new, old)
        status = new["status"]
        old_status = trees.dict_at(old, "status")
        conditions = trees.list_at(status, "conditions")
        old_conditions = trees.list_at(old_status, "conditions")
        if ctx.subresource == "approval":
            # The approval subresource changes only the conditions.
            new["status"] = status = {**old_status}
            status.pop("conditions", None)
        else:
            conditions = _with_old_decisions(conditions, old_conditions)
        if conditions:
            status["conditions"] = _with_timestamps(conditions, old_conditions, ctx.now)

    def unowned(self, subresource: str) -> Sequence[str]:
        """Return the fields that this endpoint resets, so that its writers do not manage them."""
        reset_field_by_subresource = {
            "status": "status.conditions",
            "approval": "status.certificate",
        }
        return "spec", reset_field_by_subresource.get(subresource, "status")

    def validate(self, obj: Json) -> Causes:
        """Validate the PEM request, usages, signerName, expiration and conditions."""
        spec = trees.dict_at(obj, "spec")
        request = spec.get("request") or ""
        if request_error := certificate_rules.request_fault(base64.b64decode(request)):
            yield checks.invalid("spec.request", request, request_error)
        usages = trees.list_at(spec, "usages")
        if not usages:
            yield checks.required("spec.usages")
        for index, usage in enumerate(usages):
            if usage not in _USAGES:
                yield checks.not_supported(f"spec.usages[{index}]", usage, _USAGES)
        yield from checks.unique("spec.usages", usages)
        signer = spec.get("signerName") or ""
        if signer == well_known.LEGACY_SIGNER:
            detail = "the legacy signerName is not allowed via this API version"
            yield checks.invalid("spec.signerName", signer, detail)
        yield from certificate_rules.signer_name("spec.signerName", signer)
        expiration_s = spec.get("expirationSeconds")
        if expiration_s is not None and expiration_s < EXPIRATION_S_MIN:
            yield checks.invalid(
                "spec.expirationSeconds",
                expiration_s,
                "may not specify a duration less than 600 seconds (10 minutes)",
            )
        yield from _validate_status(trees.dict_at(obj, "status"))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid removing Approved, Denied or Failed, and changing an issued certificate."""
        new_status = trees.dict_at(new, "status")
        old_status = trees.dict_at(old, "status")
        if subresource == "status":  # `validate` is not called for this subresource
            yield from _validate_status(new_status)

        def change_in_count(condition_type: str) -> int:
            new_count = len(_conditions_of_type(new_status, condition_type))
            old_count = len(_conditions_of_type(old_status, condition_type))
            return new_count - old_count

        for condition_type in _IRREVERSIBLE_CONDITIONS:
            if change_in_count(condition_type) < 0:
                detail = f'updates may not remove a condition of type "{condition_type}"'
                yield checks.forbidden("status.conditions", detail)
        if subresource != "approval":
            for condition_type in _DECISION_CONDITIONS:
                if change_in_count(condition_type) > 0:
                    detail = f'updates may not add a condition of type "{condition_type}"'
                    yield checks.forbidden("status.conditions", detail)
        if (
            old_status.get("certificate")
            and new_status.get("certificate") != old_status["certificate"]
        ):
            detail = "updates may not modify existing certificate content"
            yield checks.forbidden("status.certificate", detail)


def _validate_status(status: Json) -> Causes:
    seen_types: set[str] = set()
    field = "status.conditions"
    for path, condition in trees.indexed(status, "conditions", base="status."):
        condition_type = condition.get("type") or ""
        condition_status = condition.get("status") or ""
        if not condition_type:
            yield checks.required(f"{path}.type")
        allowed_statuses = ("True",) if condition_type in _IRREVERSIBLE_CONDITIONS else STATUSES
        yield from checks.required_one_of(f"{path}.status", condition_status, allowed_statuses)
        other_decisions = set(_DECISION_CONDITIONS) - {condition_type}
        if condition_type in _DECISION_CONDITIONS and seen_types & other_decisions:
            detail = "Approved and Denied conditions are mutually exclusive"
            yield checks.invalid(field, condition_type, detail)
        if condition_type in seen_types:
            yield checks.duplicate(f"{path}.type", condition_type)
        seen_types.add(condition_type)
    chain = base64.b64decode(status.get("certificate") or "")
    if chain_error := certificate_rules.chain_fault(chain):
        yield checks.invalid("status.certificate", "<certificate data>", chain_error)


def _conditions_of_type(status: Json, condition_type: str) -> list[Json]:
    return [
        condition
        for condition in trees.list_at(status, "conditions")
        if condition.get("type") == condition_type
    ]


def _with_old_decisions(conditions: list[Any], old_conditions: list[Any]) -> list[Any]:
    """Return the conditions with Approved and Denied reset to their old values."""
    old_decisions = {
        condition.get("type"): condition
        for condition in old_conditions
        if condition.get("type") in _DECISION_CONDITIONS
    }
    return [old_decisions.get(condition.get("type"), condition) for condition in conditions]


def _with_timestamps(conditions: list[Any], old_conditions: list[Any], now: datetime) -> list[Any]:
    """Return the conditions with missing times set; an unchanged one keeps its transition time."""
    old_by_type_and_status = {
        (condition.get("type"), condition.get("status")): condition for condition in old_conditions
    }
    timestamp = timestamps.format(now)
    stamped = []
    for condition in conditions:
        old = old_by_type_and_status.get((condition.get("type"), condition.get("status"))) or {}
        transition_time = old.get("lastTransitionTime") or timestamp
        set_fields = {key: value for key, value in condition.items() if value is not None}
        stamped.append(
            {"lastUpdateTime": timestamp, "lastTransitionTime": transition_time} | set_fields
        )
    return stamped
