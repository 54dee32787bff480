"""resource.k8s.io/v1 ResourceSlice: the devices that a DRA driver publishes for one location.

Source: Kubernetes pkg/registry/resource/resourceslice, pkg/apis/resource/validation.
"""

import re
from collections.abc import Mapping
from functools import partial
from typing import Any, ClassVar, Final

from pybernetes.machinery import names, timestamps
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules import checks, device_amounts, device_rules
from ..rules.checks import Causes
from .scheduling import validate_node_selector

DEVICES_MAX: Final = 128
DEVICES_WITH_TAINTS_OR_COUNTERS_MAX: Final = 64
"""The device limit if any device has taints or consumes shared counters."""
ATTRIBUTES_MAX: Final = 32
"""Maximum number of attributes plus capacities per device."""
ATTRIBUTE_BYTES_MAX: Final = 64
TAINTS_MAX: Final = 16

_SLICE_NODE_SELECTION_KEYS: Final = (
    "nodeName",
    "nodeSelector",
    "allNodes",
    "perDeviceNodeSelection",
)
_DEVICE_NODE_SELECTION_KEYS: Final = ("nodeName", "nodeSelector", "allNodes")
_SEMVER: Final = re.compile(
    r"(0|[1-9]\d*)(\.(0|[1-9]\d*)){2}(-[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?"
    r"(\+[0-9A-Za-z-]+(\.[0-9A-Za-z-]+)*)?"
)
"""MAJOR.MINOR.PATCH with an optional pre-release and build, such as 1.2.3-rc.1+build.5."""


class ResourceSlices(Strategy):
    """resource.k8s.io/v1 ResourceSlice."""

    skips_schema_validation = True
    has_generation = True
    counts_dropped_fields = True
    field_paths: ClassVar[Mapping[str, str]] = {
        path: path for path in ("metadata.name", "spec.driver", "spec.nodeName", "spec.pool.name")
    }
    columns = (
        cols.NAME,
        cols.at("Node", "spec.nodeName"),
        cols.at("Driver", "spec.driver"),
        cols.at("Pool", "spec.pool.name"),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Set timeAdded on device taints."""
        super().prepare_for_create(obj, ctx)
        _default_taint_times(obj, ctx)

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Set timeAdded on new device taints."""
        super().prepare_for_update(new, old, ctx)
        _default_taint_times(new, ctx)

    def validate(self, obj: Json) -> Causes:
        """Validate the driver, pool, node selection and uniquely named devices."""
        spec = trees.dict_at(obj, "spec")
        yield from checks.driver("spec.driver", spec.get("driver") or "")
        pool = trees.dict_at(spec, "pool")
        yield from device_rules.validate_pool_name("spec.pool.name", pool.get("name") or "")
        slice_count = pool.get("resourceSliceCount") or 0
        generation = pool.get("generation") or 0
        if slice_count <= 0:
            yield checks.invalid(
                "spec.pool.resourceSliceCount", slice_count, "must be greater than zero"
            )
        if generation < 0:
            detail = "must be greater than or equal to zero"
            yield checks.invalid("spec.pool.generation", generation, detail)
        yield from _require_one_node_selection(spec)
        devices = trees.list_at(spec, "devices")
        yield from device_amounts.counter_sets(
            "spec.sharedCounters", trees.list_at(spec, "sharedCounters")
        )
        if devices and spec.get("sharedCounters"):
            yield checks.invalid("spec", "", "only one of `sharedCounters` or `devices` is allowed")
        has_taints_or_counters = any(
            device.get("taints") or device.get("consumesCounters") for device in devices
        )
        yield from device_rules.validate_list(
            "spec.devices",
            devices,
            partial(
                _validate_device, selects_nodes_per_device=bool(spec.get("perDeviceNodeSelection"))
            ),
            key="name",
            items_max=DEVICES_WITH_TAINTS_OR_COUNTERS_MAX
            if has_taints_or_counters
            else DEVICES_MAX,
        )

    def validate_create(self, obj: Json) -> Causes:
        yield from _validate_node_selectors(obj)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The pool name, driver and nodeName are immutable."""
        for path in ("spec.pool.name", "spec.driver", "spec.nodeName"):
            yield from checks.immutable(path, trees.at(new, path), trees.at(old, path))
        yield from checks.newly_invalid(_validate_node_selectors, new, old)


def _validate_node_selectors(obj: Json) -> Causes:
    for path, spec_or_device in (("spec", obj.get("spec")), *trees.indexed(obj, "spec.devices")):
        if (selector := trees.at(spec_or_device, "nodeSelector")) is not None:
            yield from validate_node_selector(selector, f"{path}.nodeSelector")


def _require_one_node_selection(spec: Json) -> Causes:
    if spec.get("nodeName"):
        yield from checks.named("spec.nodeName", spec["nodeName"], names.dns1123_subdomain_errors)
    elif spec.get("nodeName") == "":
        detail = "must be either unset or set to a non-empty string"
        yield checks.invalid("spec.nodeName", "", detail)
    for key in ("allNodes", "perDeviceNodeSelection"):
        if spec.get(key) is False:
            yield checks.invalid(f"spec.{key}", False, "must be either unset or set to true")
    terms = trees.list_at(spec, "nodeSelector.nodeSelectorTerms")
    if spec.get("nodeSelector") is not None and len(terms) != 1:
        field = "spec.nodeSelector.nodeSelectorTerms"
        yield checks.invalid(field, terms, "must have exactly one node selector term")
    set_keys = _quoted_set_keys(spec, _SLICE_NODE_SELECTION_KEYS)
    choices = ", ".join(f"`{key}`" for key in _SLICE_NODE_SELECTION_KEYS)
    detail = f"exactly one of {choices} is required"
    if not set_keys:
        yield checks.required("spec", detail)
    elif len(set_keys) > 1:
        value = "{" + ", ".join(set_keys) + "}"
        yield checks.invalid("spec", value, f"{detail}, but multiple fields are set")


def _quoted_set_keys(spec_or_device: Json, keys: tuple[str, ...]) -> list[str]:
    """Return the keys that are set, in backticks for messages. An empty object counts as set."""
    return [f"`{key}`" for key in keys if spec_or_device.get(key) or spec_or_device.get(key) == {}]


def _validate_device(path: str, device: Json, *, selects_nodes_per_device: bool) -> Causes:
    yield from checks.named(f"{path}.name", device.get("name"), names.dns1123_label_errors)
    attributes = trees.dict_at(device, "attributes")
    capacity = trees.dict_at(device, "capacity")
    total = len(attributes) + len(capacity)
    if total > ATTRIBUTES_MAX:
        detail = f"the total number of attributes and capacities must not exceed {ATTRIBUTES_MAX}"
        yield checks.invalid(path, total, detail)
    for name, value in attributes.items():
        yield from device_rules.validate_attribute_name(f"{path}.attributes", name)
        yield from _validate_attribute(f"{path}.attributes[{name}]", value)
    is_shared = bool(device.get("allowMultipleAllocations"))
    for name, value in capacity.items():
        yield from device_rules.validate_attribute_name(f"{path}.capacity", name)
        yield from device_amounts.capacity(f"{path}.capacity[{name}]", value, is_shared=is_shared)
    taints = trees.list_at(device, "taints")
    yield from device_rules.validate_list(
        f"{path}.taints", taints, device_rules.validate_taint, items_max=TAINTS_MAX
    )
    consumed = trees.list_at(device, "consumesCounters")
    yield from device_amounts.consumptions(f"{path}.consumesCounters", consumed)
    yield from device_rules.validate_binding_conditions(path, device)
    set_keys = _quoted_set_keys(device, _DEVICE_NODE_SELECTION_KEYS)
    if selects_nodes_per_device and len(set_keys) != 1:
        detail = (
            "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when "
            "`perDeviceNodeSelection` is set to true in the ResourceSlice spec"
        )
        if set_keys:
            yield checks.invalid(path, "{" + ", ".join(set_keys) + "}", detail)
        else:
            yield checks.required(path, detail)
    elif not selects_nodes_per_device and device.keys() & _DEVICE_NODE_SELECTION_KEYS:
        yield checks.invalid(
            path,
            None,
            "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` "
            "is set to true in the ResourceSlice spec",
        )


def _validate_attribute(field: str, value_by_type: Mapping[str, Any]) -> Causes:
    for value_type in ("string", "version"):
        text = value_by_type.get(value_type)
        if text is None:
            continue
        if value_type == "version" and not _SEMVER.fullmatch(text):
            detail = "must be a string compatible with semver.org spec 2.0.0"
            yield checks.invalid(f"{field}.version", text, detail)
        yield from checks.at_most_bytes(f"{field}.{value_type}", text, ATTRIBUTE_BYTES_MAX)
    if len(value_by_type) != 1:
        yield checks.invalid(field, value_by_type or "", "exactly one value must be specified")


def _default_taint_times(obj: Json, ctx: Context) -> None:
    for device in trees.list_at(obj, "spec.devices"):
        for taint in trees.list_at(device, "taints"):
            taint.setdefault("timeAdded", timestamps.format(ctx.now))
