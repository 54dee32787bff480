"""storage.k8s.io/v1 StorageClass and VolumeAttributesClass.

Source: Kubernetes pkg/registry/storage, pkg/apis/storage/validation.
"""

from collections.abc import Mapping
from typing import Any, Final

from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes

PARAMETERS_MAX: Final = 512
PARAMETERS_BYTES_MAX: Final = 256 * 1024

_BINDING_MODES: Final = ("Immediate", "WaitForFirstConsumer")
_DEFAULT_CLASS_ANNOTATIONS: Final = (
    well_known.DEFAULT_STORAGE_CLASS,
    well_known.BETA_DEFAULT_STORAGE_CLASS,
)
_DEFAULT_SUFFIX: Final = " (default)"
_RECLAIM_POLICIES: Final = ("Delete", "Retain")


def _is_default(storage_class: Json) -> bool:
    annotations = trees.annotations_of(storage_class)
    return any(annotations.get(key) == "true" for key in _DEFAULT_CLASS_ANNOTATIONS)


class StorageClasses(Strategy):
    """storage.k8s.io/v1 StorageClass."""

    skips_schema_validation = True
    columns = (
        Column(
            "Name",
            lambda obj, now: trees.name_of(obj) + (_DEFAULT_SUFFIX if _is_default(obj) else ""),
            format="name",
            description="Name, and whether this is the default StorageClass.",
        ),
        cols.at("Provisioner", "provisioner"),
        cols.at("ReclaimPolicy", "reclaimPolicy"),
        cols.at("VolumeBindingMode", "volumeBindingMode", "Immediate"),
        cols.at("AllowVolumeExpansion", "allowVolumeExpansion", default=False),
        cols.AGE,
    )

    def arrange(self, rows: list[Json]) -> None:
        """Edit a table's rows so that only the newest default class, which PVCs get, is marked."""
        # Test the Name cell, not the annotation: a client may request rows without their objects.
        default_rows = [row for row in rows if row["cells"][0].endswith(_DEFAULT_SUFFIX)]
        default_rows.sort(
            key=lambda row: trees.text_at(row, "object.metadata.creationTimestamp"), reverse=True
        )
        for row in default_rows[1:]:
            row["cells"][0] = row["cells"][0].removesuffix(_DEFAULT_SUFFIX)

    def validate(self, obj: Json) -> Causes:
        """Validate the provisioner, parameters, policies and allowedTopologies."""
        yield from _validate_driver("provisioner", obj.get("provisioner"))
        yield from _validate_parameters(trees.dict_at(obj, "parameters"))
        yield from checks.one_of("reclaimPolicy", obj.get("reclaimPolicy"), _RECLAIM_POLICIES)
        binding_mode = obj.get("volumeBindingMode")
        if binding_mode is None:
            yield checks.required("volumeBindingMode")
        elif binding_mode not in _BINDING_MODES:
            yield checks.not_supported("volumeBindingMode", binding_mode, _BINDING_MODES)
        seen_terms: list[Mapping[str, Any]] = [{}]  # so an empty term counts as a duplicate
        for path, term in trees.indexed(obj, "allowedTopologies"):
            yield from _validate_topology(path, term)
            values_by_key = {
                expression.get("key"): set(expression.get("values") or ())
                for expression in trees.list_at(term, "matchLabelExpressions")
            }
            if values_by_key in seen_terms:
                yield checks.duplicate(f"{path}.matchLabelExpressions", "")
            seen_terms.append(values_by_key)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The provisioner, parameters, reclaimPolicy and volumeBindingMode are immutable."""
        for key in ("parameters", "provisioner", "reclaimPolicy", "volumeBindingMode"):
            yield from checks.immutable(key, new.get(key), old.get(key))


class VolumeAttributesClasses(Strategy):
    """storage.k8s.io/v1 VolumeAttributesClass."""

    skips_schema_validation = True
    update_errors_first = True
    columns = (cols.NAME, cols.at("DriverName", "driverName"), cols.AGE)

    def validate(self, obj: Json) -> Causes:
        """Require a driverName and at least one parameter."""
        parameters = trees.dict_at(obj, "parameters")
        yield from _validate_driver("driverName", obj.get("driverName"))
        yield from _validate_parameters(parameters)
        if not parameters:
            yield checks.required("parameters", "must contain at least one key/value pair")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The driverName and parameters are immutable."""
        for key in ("driverName", "parameters"):
            if new.get(key) != old.get(key):
                yield checks.forbidden(key, f"updates to {key} are forbidden.")


def _validate_driver(field: str, name: str | None) -> Causes:
    if not name:
        yield checks.required(field)
        return
    for message in names.qualified_name_errors(name.lower()):
        yield checks.invalid(field, name.lower(), message)


def _validate_parameters(parameters: Mapping[str, str]) -> Causes:
    if len(parameters) > PARAMETERS_MAX:
        yield checks.too_long("parameters", PARAMETERS_MAX)
        return
    if "" in parameters:
        yield checks.invalid("parameters", "", "field can not be empty.")
    if trees.bytes_of(parameters) > PARAMETERS_BYTES_MAX:
        yield checks.too_long("parameters", PARAMETERS_BYTES_MAX)


def _validate_topology(field: str, term: Json) -> Causes:
    seen_keys: set[str] = set()
    for expression_field, expression in trees.indexed(
        term, "matchLabelExpressions", base=f"{field}."
    ):
        key = expression.get("key") or ""
        values = expression.get("values") or []
        if not values:
            yield checks.required(f"{expression_field}.values")
        yield from checks.unique(f"{expression_field}.values", values)
        yield from checks.named(f"{expression_field}.key", key, names.qualified_name_errors)
        if key in seen_keys:
            yield checks.duplicate(f"{expression_field}.key", key)
        seen_keys.add(key)
