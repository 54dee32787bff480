"""Dynamic Resource Allocation (DRA): DeviceClass, ResourceClaim and ResourceClaimTemplate.

Source: Kubernetes pkg/registry/resource, pkg/apis/resource/validation.
"""

from typing import Final

from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Context, Strategy
from ..rules import checks, condition_rules, device_rules, ips
from ..rules.checks import Causes
from .requirements import is_extended
from .scheduling import validate_node_selector

CONSUMERS_MAX: Final = 256
"""Maximum number of reservedFor entries in one ResourceClaim."""
CONDITIONS_MAX: Final = 8
IPS_MAX: Final = 16
_BYTES_MAX_BY_NETWORK_FIELD: Final = {"interfaceName": 256, "hardwareAddress": 128}
_CONFIG_SOURCES: Final = ("FromClaim", "FromClass")


class DeviceClasses(Strategy):
    """resource.k8s.io/v1 DeviceClass."""

    skips_schema_validation = True
    has_generation = True
    columns = (cols.NAME, cols.AGE)

    def validate(self, obj: Json) -> Causes:
        """Validate the selectors, driver configuration and extendedResourceName."""
        spec = trees.dict_at(obj, "spec")
        yield from device_rules.validate_selectors(
            "spec.selectors", trees.list_at(spec, "selectors")
        )
        yield from device_rules.validate_configurations(
            "spec.config", trees.list_at(spec, "config")
        )
        resource_name = spec.get("extendedResourceName")
        if resource_name is not None and not is_extended(resource_name):
            detail = "must be a valid extended resource name"
            yield checks.invalid("spec.extendedResourceName", resource_name, detail)


def _state_cell(obj: Json) -> str:
    is_deleted = bool(trees.text_at(obj, "metadata.deletionTimestamp"))
    states = ["deleted"] if is_deleted else []
    if trees.at(obj, "status.allocation") is None:
        if not is_deleted:
            states.append("pending")
    else:
        states.append("allocated")
        if trees.list_at(obj, "status.reservedFor"):
            states.append("reserved")
    return ",".join(states)


class ResourceClaims(Strategy):
    """resource.k8s.io/v1 ResourceClaim."""

    skips_schema_validation = True
    has_status = True
    status_preserves = OBJECT_METADATA
    columns = (
        cols.NAME,
        cols.computed("State", _state_cell, "Allocation state of the ResourceClaim."),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Default the count of ExactCount requests to 1."""
        _default_requests(trees.dict_at(obj, "spec"))

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Drop the status of devices that were deallocated."""
        super().prepare_for_update(new, old, ctx)
        deallocated = _allocated_devices(old) - _allocated_devices(new)
        status = trees.dict_at(new, "status")
        if ctx.subresource == "status" and deallocated and trees.list_at(status, "devices"):
            status["devices"] = [
                device_status
                for device_status in status["devices"]
                if _device_identity(device_status) not in deallocated
            ]
            if not status["devices"]:
                del status["devices"]

    def validate_create(self, obj: Json) -> Causes:
        """Validate the device requests."""
        yield from device_rules.validate_claim_spec("spec", trees.dict_at(obj, "spec"))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The spec and an existing allocation are immutable; validate status changes."""
        yield from checks.immutable("spec", new.get("spec"), old.get("spec"))
        if subresource != "status":
            return
        yield from _validate_reserved_for(new, old)
        allocation = trees.at(new, "status.allocation")
        old_allocation = trees.at(old, "status.allocation")
        if old_allocation is not None and allocation is not None:
            yield from checks.immutable("status.allocation", allocation, old_allocation)
        elif allocation is not None:
            yield from _validate_allocation(new)
        yield from _validate_device_statuses(new)


class ResourceClaimTemplates(Strategy):
    """resource.k8s.io/v1 ResourceClaimTemplate."""

    skips_schema_validation = True
    columns = (cols.NAME, cols.AGE)

    def default(self, obj: Json) -> None:
        """Apply the ResourceClaim defaults to the template."""
        _default_requests(trees.dict_at(obj, "spec.spec"))

    def validate_create(self, obj: Json) -> Causes:
        """Validate the template's metadata and ResourceClaim spec."""
        template = trees.dict_at(obj, "spec")
        yield from checks.labels("spec.metadata.labels", trees.labels_of(template))
        yield from checks.annotation_keys(
            "spec.metadata.annotations", trees.annotations_of(template)
        )
        for key in trees.without(trees.dict_at(template, "metadata"), "labels", "annotations"):
            key_in_error = "uID" if key == "uid" else key  # as Kubernetes spells it
            yield checks.forbidden(f"spec.metadata.{key_in_error}", "cannot be set")
        yield from device_rules.validate_claim_spec("spec.spec", trees.dict_at(template, "spec"))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The spec is immutable, since existing ResourceClaims would not be updated."""
        yield from checks.immutable("spec", new.get("spec"), old.get("spec"))


def _default_requests(spec: Json) -> None:
    for request in trees.list_at(spec, "devices.requests"):
        for exact_request in (request.get("exactly"), *trees.list_at(request, "firstAvailable")):
            if exact_request is not None and exact_request.get("allocationMode") == "ExactCount":
                exact_request["count"] = exact_request.get("count") or 1


def _validate_reserved_for(new: Json, old: Json) -> Causes:
    """Validate status.reservedFor, the list of a ResourceClaim's consumers.

    Only an allocated claim may have consumers. A claim that is being deleted may not gain any.
    """
    path = "status.reservedFor"
    consumers = trees.list_at(new, path)
    yield from device_rules.validate_list(
        path, consumers, _validate_consumer, key="uid", items_max=CONSUMERS_MAX
    )
    if consumers and trees.at(new, "status.allocation") is None:
        yield checks.forbidden(path, "may not be specified when `allocated` is not set")
    elif trees.text_at(new, "metadata.deletionTimestamp"):
        old_consumers = trees.list_at(old, path)
        if any(consumer not in old_consumers for consumer in consumers):
            yield checks.forbidden(
                path,
                "new entries may not be added while `deallocationRequested` or "
                "`deletionTimestamp` are set",
            )


def _validate_allocation(claim: Json) -> Causes:
    request_names = device_rules.names_of(trees.list_at(claim, "spec.devices.requests"))
    results_path = "status.allocation.devices.results"
    yield from device_rules.validate_list(
        results_path,
        trees.list_at(claim, results_path),
        lambda path, result: device_rules.validate_allocation_result(path, result, request_names),
    )
    configs_path = "status.allocation.devices.config"
    for path, config in trees.indexed(claim, configs_path):
        yield from checks.required_one_of(f"{path}.source", config.get("source"), _CONFIG_SOURCES)
    configs_max = len(_CONFIG_SOURCES) * device_rules.REQUESTS_MAX
    yield from device_rules.validate_configurations(
        configs_path, trees.list_at(claim, configs_path), request_names, configs_max
    )
    selector_path = "status.allocation.nodeSelector"
    if (selector := trees.at(claim, selector_path)) is not None:
        yield from validate_node_selector(selector, selector_path)


def _validate_device_statuses(claim: Json) -> Causes:
    """Validate status.devices, which may have one entry for each allocated device."""
    allocated = _allocated_devices(claim)
    seen_identities = set()
    for path, device_status in trees.indexed(claim, "status.devices"):
        identity = _device_identity(device_status)
        device_id = "/".join(filter(None, identity))
        yield from device_rules.validate_device_identity(path, device_status)
        if identity not in allocated:
            yield checks.invalid(path, device_id, "must be an allocated device in the claim")
        yield from _validate_device_status(path, device_status)
        if identity in seen_identities:
            yield checks.duplicate(path, device_id)
        seen_identities.add(identity)


def _validate_device_status(path: str, status: Json) -> Causes:
    conditions = trees.list_at(status, "conditions")
    if len(conditions) > CONDITIONS_MAX:
        yield checks.too_many(f"{path}.conditions", len(conditions), CONDITIONS_MAX)
    yield from condition_rules.conditions(f"{path}.conditions", conditions)
    if (data := status.get("data")) is not None:
        yield from device_rules.validate_opaque_json(f"{path}.data", data)
    yield from _validate_network_data(f"{path}.networkData", trees.dict_at(status, "networkData"))


def _validate_network_data(path: str, network: Json) -> Causes:
    for key, bytes_max in _BYTES_MAX_BY_NETWORK_FIELD.items():
        yield from checks.at_most_bytes(f"{path}.{key}", network.get(key) or "", bytes_max)
    ips_path = f"{path}.ips"
    addresses = trees.list_at(network, "ips")
    yield from device_rules.validate_list(
        ips_path, addresses, ips.interface_address, items_max=IPS_MAX
    )
    for index, address in enumerate(addresses[:IPS_MAX]):
        if address in addresses[:index]:
            yield checks.duplicate(f"{ips_path}[{index}]", address)


def _allocated_devices(claim: Json) -> set[tuple[str, ...]]:
    return set(map(_device_identity, trees.list_at(claim, "status.allocation.devices.results")))


def _device_identity(device: Json) -> tuple[str, ...]:
    """Return what identifies an allocated device: its driver, pool, name and share."""
    return tuple(device.get(key) or "" for key in ("driver", "pool", "device", "shareID"))


def _validate_consumer(path: str, consumer: Json) -> Causes:
    for key in ("resource", "name", "uid"):
        if not consumer.get(key):
            yield checks.required(f"{path}.{key}")
