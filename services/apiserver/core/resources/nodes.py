"""The API server's rules for Nodes: defaults, validation and the columns of `kubectl get`.

Some errors have a path that is not the field's own, such as `metadata.taints`, because Kubernetes
reports them so.

Source: Kubernetes pkg/registry/core/node/strategy.go.
"""

import re
from collections.abc import Mapping
from typing import ClassVar

import orjson

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery import conditions, names, quantity, well_known
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Context, Strategy
from ..rules import checks, ips
from ..rules.checks import Causes
from .requirements import validate_quantity
from .scheduling import TAINT_EFFECTS, parse_list_annotation

_TAINTS_ANNOTATION = "scheduler.alpha.kubernetes.io/taints"
_ROLE_PREFIX = "node-role.kubernetes.io/"
_ROLE_LABEL = "kubernetes.io/role"


def _status_cell(node: Json) -> str:
    """Return the STATUS column of `kubectl get nodes`."""
    ready = conditions.get(trees.list_at(node, "status.conditions"), "Ready")
    readiness = "Unknown"
    if ready is not None:
        readiness = "Ready" if ready.get("status") == "True" else "NotReady"
    return f"{readiness},SchedulingDisabled" if trees.at(node, "spec.unschedulable") else readiness


def _roles_cell(node: Json) -> str:
    """Return the node's roles, from its labels."""
    role_names = set()
    for key, value in trees.labels_of(node).items():
        if key.startswith(_ROLE_PREFIX) and key != _ROLE_PREFIX:
            role_names.add(key.removeprefix(_ROLE_PREFIX))
        elif key == _ROLE_LABEL and value:
            role_names.add(value)
    return ",".join(sorted(role_names)) or cols.NONE


def _address_column(type_: str) -> cols.Column:
    def first_address(node: Json) -> str:
        for address in trees.list_at(node, "status.addresses"):
            if address.get("type") == type_:
                return str(address.get("address"))
        return cols.NONE

    return cols.computed(
        type_.replace("IP", "-IP"), first_address, f"First {type_} address of the node.", wide=True
    )


def _kernel_cell(node: Json) -> str:
    version = trees.text_at(node, "status.nodeInfo.kernelVersion") or cols.UNKNOWN
    architecture = trees.text_at(node, "status.nodeInfo.architecture")
    return f"{version} ({architecture})" if architecture else version


class Nodes(Strategy):
    """v1 Node, which may be created with a status."""

    skips_schema_validation = True
    has_status = True
    field_paths: ClassVar[Mapping[str, str]] = {"metadata.name": "metadata.name"}
    columns = (
        cols.NAME,
        cols.computed("Status", _status_cell, "Whether the node is ready and schedulable."),
        cols.computed("Roles", _roles_cell, "Roles from the node-role.kubernetes.io/ labels."),
        cols.AGE,
        cols.at("Version", "status.nodeInfo.kubeletVersion"),
        _address_column("InternalIP"),
        _address_column("ExternalIP"),
        cols.at("OS-Image", "status.nodeInfo.osImage", cols.UNKNOWN, wide=True),
        cols.computed(
            "Kernel-Version", _kernel_cell, "Kernel version and CPU architecture.", wide=True
        ),
        cols.at(
            "Container-Runtime",
            "status.nodeInfo.containerRuntimeVersion",
            cols.UNKNOWN,
            wide=True,
        ),
    )

    def default(self, obj: Json) -> None:
        """Sync the pod CIDR fields, round quantities, and default allocatable to capacity."""
        _sync_pod_cidrs(trees.dict_at(obj, "spec"))
        status = trees.dict_at(obj, "status")
        for key in ("capacity", "allocatable"):
            for name, amount in trees.dict_at(status, key).items():
                status[key][name] = quantity.rounded_up_to_milli(str(amount))
        if status.get("capacity") and not status.get("allocatable"):
            status["allocatable"] = dict(status["capacity"])

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Keep the status, which a node reports when it registers."""
        obj.setdefault("status", {})
        _drop_kubelet_config(obj, old={})

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        super().prepare_for_update(new, old, ctx)
        _drop_kubelet_config(new, old)

    def validate(self, obj: Json) -> Causes:
        """Validate taints (reported under `metadata`), resource quantities and pod CIDRs."""
        yield from _validate_annotations(trees.annotations_of(obj))
        yield from _validate_taints(trees.list_at(obj, "spec.taints"), "metadata.taints")
        yield from _validate_resources(obj)
        yield from _validate_features(trees.list_at(obj, "status.declaredFeatures"))
        swap_capacity = trees.at(obj, "status.nodeInfo.swap.capacity")
        yield from checks.positive("metadata.nodeSwapStatus.capacity", swap_capacity)
        cidrs = trees.list_at(obj, "spec.podCIDRs")
        for cidr_field, pod_cidr in trees.indexed(obj, "spec.podCIDRs"):
            yield from ips.cidr(cidr_field, pod_cidr)
        if len(cidrs) > 1 and not ips.are_dual(cidrs):
            detail = "may specify no more than one CIDR for each IP family"
            yield checks.invalid("spec.podCIDRs", cidrs, detail)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changing podCIDRs and providerID once they are set; validate status updates."""
        if subresource == "status":
            yield from _validate_resources(new)
            field = "status.declaredFeatures"
            yield from checks.newly_invalid(
                _validate_features, trees.list_at(new, field), trees.list_at(old, field)
            )
            yield from checks.newly_invalid(
                _validate_annotations, trees.annotations_of(new), trees.annotations_of(old)
            )
        addresses = trees.list_at(new, "status.addresses")
        for index, address in enumerate(addresses):
            if address in addresses[:index]:
                in_go_form = {"Type": address.get("type"), "Address": address.get("address")}
                yield checks.duplicate(f"status.addresses[{index}]", in_go_form)
        for key, name_in_error in (("podCIDRs", "podCIDR"), ("providerID", "providerID")):
            old_value = trees.at(old, f"spec.{key}")
            new_value = trees.at(new, f"spec.{key}")
            if old_value and old_value != new_value:
                detail = f'node updates may not change {name_in_error} except from "" to valid'
                yield checks.forbidden(f"spec.{key}", detail)
        if trees.text_at(new, "spec.externalID") != trees.text_at(old, "spec.externalID"):
            yield checks.forbidden("spec.externalID", "may not be updated")

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Add the `spec.unschedulable` field selector."""
        is_unschedulable = bool(trees.at(obj, "spec.unschedulable"))
        return {
            **super().selectable_fields(obj),
            "spec.unschedulable": "true" if is_unschedulable else "false",
        }


def _validate_features(features: list[str]) -> Causes:
    for index, name in enumerate(features):
        field = f"status.declaredFeatures[{index}]"
        prefix = f'invalid feature name "{name}"'
        if index > 0 and name == features[index - 1]:
            yield checks.duplicate(field, name)
        elif index > 0 and name < features[index - 1]:
            yield checks.invalid(field, name, "list must be sorted alphabetically")
        if len(name) > names.DNS1123_SUBDOMAIN_LENGTH_MAX:
            detail = f"must be no more than {names.DNS1123_SUBDOMAIN_LENGTH_MAX} characters"
            yield checks.invalid(field, name, f"{prefix}: {detail}")
        elif not re.fullmatch("[A-Z][a-zA-Z0-9]*(/[a-zA-Z][a-zA-Z0-9]*)*", name):
            detail = (
                "must start with an UpperCamelCase segment, with subsequent segments separated by"
                " '/' (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric"
                " characters and slashes"
            )
            yield checks.invalid(field, name, f"{prefix}: {detail}")


def _validate_resources(node: Json) -> Causes:
    for key in ("capacity", "allocatable"):
        for name, amount in trees.dict_at(node, f"status.{key}").items():
            yield from validate_quantity(name, str(amount), f"status.{key}.{name}")


def _drop_kubelet_config(new: Json, old: Json) -> None:
    """Drop the fields of the removed dynamic kubelet configuration, unless already stored."""
    for part, key in (("spec", "configSource"), ("status", "config")):
        if key not in trees.dict_at(old, part):
            trees.dict_at(new, part).pop(key, None)


def _sync_pod_cidrs(spec: Json) -> None:
    """Keep podCIDR and podCIDRs in sync."""
    cidrs = trees.list_at(spec, "podCIDRs")
    if spec.get("podCIDR") and cidrs[:1] != [spec["podCIDR"]]:
        spec["podCIDRs"] = [spec["podCIDR"]]  # older clients know only podCIDR, so it wins
    elif cidrs:
        spec["podCIDR"] = cidrs[0]


def _validate_taints(taints: list[Json], field: str) -> Causes:
    seen_keys_and_effects: set[tuple[str, str]] = set()
    for index, taint in enumerate(taints):
        taint_field = f"{field}[{index}]"
        key = taint.get("key") or ""
        value = taint.get("value") or ""
        effect = taint.get("effect") or ""
        yield from checks.named(f"{taint_field}.key", key, names.qualified_name_errors)
        if problems := names.label_value_errors(value):
            yield checks.invalid(f"{taint_field}.value", value, ";".join(problems))
        yield from checks.required_one_of(f"{taint_field}.effect", effect, TAINT_EFFECTS)
        if (key, effect) in seen_keys_and_effects:
            in_go_form = {"Key": key, "Value": value, "Effect": effect}
            in_go_form["TimeAdded"] = taint.get("timeAdded")
            duplicate = checks.duplicate(taint_field, in_go_form)
            detail = f"{duplicate.message}: taints must be unique by key and effect pair"
            yield Cause(taint_field, duplicate.reason, detail)
        seen_keys_and_effects.add((key, effect))


def _validate_annotations(annotations: Mapping[str, str]) -> Causes:
    """Validate the obsolete annotations for taints and for pods to avoid.

    Differs: the entries of the annotation for pods to avoid are not checked.
    """
    field = "metadata.annotations"
    try:
        taints = parse_list_annotation(
            annotations.get(_TAINTS_ANNOTATION, ""), spec_type="core.v1.NodeSpec", key="taints"
        )
        yield from _validate_taints(taints, f"{field}.{_TAINTS_ANNOTATION}")
    except ValueError as error:
        yield checks.invalid(field, _TAINTS_ANNOTATION, str(error))
    try:
        # The result is not needed: this only checks that the annotation is a JSON object.
        unmarshal(orjson.loads(annotations.get(well_known.AVOIDED_PODS) or "{}"), shape={})
    except ValueError as error:
        yield checks.invalid(f"{field}.AvoidPods", well_known.AVOIDED_PODS, str(error))
