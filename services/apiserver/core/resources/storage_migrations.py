"""storagemigration.k8s.io/v1 StorageVersionMigration: a request to rewrite a resource's objects.

Source: Kubernetes pkg/registry/storagemigration, pkg/apis/storagemigration/validation.
"""

import dataclasses
import re
from typing import Final

from pybernetes.machinery import errors, names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Strategy
from ..rules import checks, condition_rules
from ..rules.checks import Causes

_GROUP_PATH = "spec.resource.group"
_RESOURCE_PATH = "spec.resource.resource"
_RESOURCE_VERSION_PATH = "status.resourceVersion"
_CONDITIONS_PATH = "status.conditions"
_OUTCOMES: Final = {"Succeeded": "Success", "Failed": "Failed"}
"""The final conditions, and what error messages call them."""


def _status_cell(obj: Json) -> str:
    states = _true_condition_types(obj)
    return states[-1] if states else "Unknown"


class StorageVersionMigrations(Strategy):
    """storagemigration.k8s.io/v1 StorageVersionMigration."""

    skips_schema_validation = True
    needs_resource_version = True
    has_status = True
    status_preserves = OBJECT_METADATA
    columns = (
        dataclasses.replace(cols.NAME, format=""),
        cols.computed(
            "Resource",
            lambda obj: errors.qualified(
                trees.text_at(obj, _GROUP_PATH), trees.text_at(obj, _RESOURCE_PATH)
            ),
            "The resource to migrate.",
        ),
        cols.computed(
            "Status",
            _status_cell,
            "Whether the migration is running, has succeeded or has failed.",
        ),
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the names of the resource and its group."""
        if not trees.text_at(obj, _RESOURCE_PATH):
            yield checks.required(_RESOURCE_PATH, "resource is required to be set")
        for field, rule in (
            (_RESOURCE_PATH, names.dns1035_label_errors),
            (_GROUP_PATH, names.dns1123_subdomain_errors),
        ):
            name = trees.text_at(obj, field)
            if name and (messages := rule(name)):
                yield checks.invalid(field, name, ",".join(messages))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The spec is immutable. So are the resourceVersion and the outcome, once they are set."""
        yield from checks.immutable("spec", new.get("spec"), old.get("spec"))
        resource_version = trees.text_at(new, _RESOURCE_VERSION_PATH)
        conditions = trees.list_at(new, _CONDITIONS_PATH)
        if resource_version and not re.fullmatch("[1-9][0-9]*", resource_version):
            detail = f"resource version is not well formed: {resource_version}"
            yield checks.invalid(_RESOURCE_VERSION_PATH, resource_version, detail)
        yield from condition_rules.conditions(_CONDITIONS_PATH, conditions, is_declarative=True)
        # Any value may be set at first.
        expected_version = trees.text_at(old, _RESOURCE_VERSION_PATH) or resource_version
        yield from checks.immutable(_RESOURCE_VERSION_PATH, resource_version, expected_version)
        has_both_outcomes = _OUTCOMES.keys() <= set(_true_condition_types(new))
        if has_both_outcomes:
            detail = "Both success and failed conditions cannot be true at the same time"
            yield checks.invalid(_CONDITIONS_PATH, conditions, detail)
        for condition_type, name_in_error in _OUTCOMES.items():
            was_true = condition_type in _true_condition_types(old)
            if was_true and condition_type not in _true_condition_types(new):
                detail = f"{name_in_error} condition cannot be set to false once it is true"
                yield checks.invalid(_CONDITIONS_PATH, conditions or None, detail)


def _true_condition_types(obj: Json) -> list[str]:
    """Return which of the conditions Running, Succeeded and Failed are true."""
    return [
        condition["type"]
        for condition in trees.list_at(obj, _CONDITIONS_PATH)
        if condition.get("status") == "True" and condition.get("type") in ("Running", *_OUTCOMES)
    ]


STRATEGY: Final = StorageVersionMigrations()
