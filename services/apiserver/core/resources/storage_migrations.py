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

_GROUP = "spec.resource.group"
_RESOURCE = "spec.resource.resource"
_VERSION = "status.resourceVersion"
_CONDITIONS = "status.conditions"
_OUTCOMES: Final = {"Succeeded": "Success", "Failed": "Failed"}
"""The final conditions, and what error messages call them."""


class StorageVersionMigrations(Strategy):
    """storagemigration.k8s.io/v1 StorageVersionMigration."""

    skips_schema_validation = True
    needs_resource_version = True
    has_status = True
    status_preserves = OBJECT_METADATA  # a status update cannot change labels, finalizers and so on
    columns = (
        dataclasses.replace(cols.NAME, format=""),
        cols.computed(
            "Resource",
            lambda obj: errors.qualified(trees.text(obj, _GROUP), trees.text(obj, _RESOURCE)),
            "The resource to migrate.",
        ),
        cols.computed(
            "Status",
            lambda obj: _status_cell(obj),
            "Whether the migration is running, has succeeded or has failed.",
        ),
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the names of the resource and its group."""
        if not trees.text(obj, _RESOURCE):
            yield checks.required(_RESOURCE, "resource is required to be set")
        for field, rule in ((_RESOURCE, names.dns1035_label), (_GROUP, names.dns1123_subdomain)):
            name = trees.text(obj, field)
            if name and (messages := rule(name)):
                yield checks.invalid(field, name, ",".join(messages))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The spec is immutable. So are the resourceVersion and the outcome, once they are set."""
        yield from checks.immutable("spec", new.get("spec"), old.get("spec"))
        version = trees.text(new, _VERSION)
        conditions = trees.items(new, _CONDITIONS)
        if version and not re.fullmatch("[1-9][0-9]*", version):
            detail = f"resource version is not well formed: {version}"
            yield checks.invalid(_VERSION, version, detail)
        yield from condition_rules.conditions(_CONDITIONS, conditions, is_declarative=True)
        expected_version = trees.text(old, _VERSION) or version  # any value may be set at first
        yield from checks.immutable(_VERSION, version, expected_version)
        has_both_outcomes = _OUTCOMES.keys() <= set(_true_conditions(new))
        if has_both_outcomes:
            detail = "Both success and failed conditions cannot be true at the same time"
            yield checks.invalid(_CONDITIONS, conditions, detail)
        for kind, outcome in _OUTCOMES.items():
            if kind in _true_conditions(old) and kind not in _true_conditions(new):
                detail = f"{outcome} condition cannot be set to false once it is true"
                yield checks.invalid(_CONDITIONS, conditions or None, detail)


def _status_cell(obj: Json) -> str:
    states = _true_conditions(obj)
    return states[-1] if states else "Unknown"


def _true_conditions(obj: Json) -> list[str]:
    """Return which of the conditions Running, Succeeded and Failed are true."""
    return [
        condition["type"]
        for condition in trees.items(obj, _CONDITIONS)
        if condition.get("status") == "True" and condition.get("type") in ("Running", *_OUTCOMES)
    ]


STRATEGY: Final = StorageVersionMigrations()
