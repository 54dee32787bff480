"""resource.k8s.io/v1 DeviceTaintRule: a taint on all devices that match a selector.

Source: Kubernetes pkg/registry/resource/devicetaintrule, pkg/apis/resource/validation.
"""

from typing import Final

from pybernetes.machinery import names, timestamps
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import OBJECT_METADATA, Context, Strategy
from ..rules import checks, condition_rules, device_rules
from ..rules.checks import Causes

CONDITIONS_MAX: Final = 8
_SELECTOR = "spec.deviceSelector"
_TAINT = "spec.taint"


class DeviceTaintRules(Strategy):
    """resource.k8s.io/v1 DeviceTaintRule."""

    skips_schema_validation = True
    has_status = True
    has_generation = True
    status_preserves = OBJECT_METADATA
    columns = (
        cols.NAME,
        cols.at("Key", f"{_TAINT}.key"),
        cols.at("Value", f"{_TAINT}.value"),
        cols.at("Effect", f"{_TAINT}.effect"),
        cols.time_since("TimeAdded", f"{_TAINT}.timeAdded", ""),
        cols.AGE,
    )

    def prepare_for_create(self, obj: Json, ctx: Context) -> None:
        """Default timeAdded."""
        super().prepare_for_create(obj, ctx)
        trees.dict_at(obj, _TAINT).setdefault("timeAdded", timestamps.format(ctx.now))

    def prepare_for_update(self, new: Json, old: Json, ctx: Context) -> None:
        """Reset timeAdded when the effect changes, unless the client sets another time."""
        taint = trees.dict_at(new, _TAINT)
        old_taint = trees.dict_at(old, _TAINT)
        time_added = taint.get("timeAdded")
        is_new_effect = taint.get("effect") != old_taint.get("effect")
        if not time_added or (is_new_effect and time_added == old_taint.get("timeAdded")):
            taint["timeAdded"] = timestamps.format(ctx.now)
        super().prepare_for_update(new, old, ctx)

    def validate(self, obj: Json) -> Causes:
        """Validate the selector and the taint."""
        selector = trees.dict_at(obj, _SELECTOR)
        if (driver := selector.get("driver")) is not None:
            yield from checks.driver(f"{_SELECTOR}.driver", driver)
        if (pool := selector.get("pool")) is not None:
            yield from device_rules.validate_pool_name(f"{_SELECTOR}.pool", pool)
        if (device := selector.get("device")) is not None:
            yield from checks.named(f"{_SELECTOR}.device", device, names.dns1123_label_errors)
        yield from device_rules.validate_taint(_TAINT, trees.dict_at(obj, _TAINT))

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Validate the conditions."""
        field = "status.conditions"
        conditions = trees.list_at(new, field)
        yield from condition_rules.conditions(field, conditions, is_declarative=True)
        if len(conditions) > CONDITIONS_MAX:
            yield checks.too_many(field, len(conditions), CONDITIONS_MAX)


STRATEGY: Final = DeviceTaintRules()
