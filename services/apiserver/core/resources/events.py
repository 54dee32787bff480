"""Events, which are one stored kind in two versions: v1 and events.k8s.io/v1.

Events are stored as v1, and `..writing.convert` produces the other version. Validation runs on the
v1 form. The `_cell` functions compute the columns of `kubectl get events`.

Source: Kubernetes pkg/registry/core/event/strategy.go, pkg/apis/core/validation/events.go.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, ClassVar, Final

from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..columns import Column
from ..resource import Strategy, selectable
from ..rules import checks
from ..rules.checks import Causes
from ..writing import convert

REPORTING_FIELD_BYTES_MAX: Final = 128
MESSAGE_BYTES_MAX: Final = 1024
SERIES_COUNT_MIN: Final = 2
"""A series needs at least two occurrences."""

_TYPES: Final = ("Normal", "Warning")
_ERROR_PATH_BY_IMMUTABLE_FIELD: Final = {
    key: "reportingController" if key == "reportingComponent" else key
    for key in (
        "involvedObject",
        "reason",
        "message",
        "source",
        "firstTimestamp",
        "lastTimestamp",
        "count",
        "type",
        "eventTime",
        "action",
        "related",
        "reportingComponent",
        "reportingInstance",
    )
}
_REFERENCE_FIELDS: Final = (
    "apiVersion",
    "fieldPath",
    "kind",
    "name",
    "namespace",
    "resourceVersion",
    "uid",
)


def _first_seen_cell(event: Json, now: datetime) -> str:
    first = trees.text_at(event, "firstTimestamp") or trees.text_at(event, "eventTime")
    return cols.age(first, now)


def _last_seen_cell(event: Json, now: datetime) -> str:
    if event.get("series") is not None:
        return cols.age(trees.text_at(event, "series.lastObservedTime"), now)
    last = trees.text_at(event, "lastTimestamp")
    return cols.age(last, now) if last else _first_seen_cell(event, now)


def _object_cell(event: Json) -> str:
    kind = trees.text_at(event, "involvedObject.kind").lower()
    name = trees.text_at(event, "involvedObject.name")
    return f"{kind}/{name}" if name else kind


def _source_cell(event: Json) -> str:
    component = trees.text_at(event, "source.component") or trees.text_at(
        event, "reportingComponent"
    )
    host = trees.text_at(event, "source.host") or trees.text_at(event, "reportingInstance")
    return f"{component}, {host}" if host else component


def _count_cell(event: Json) -> int:
    if trees.at(event, "series") is not None:
        return trees.int_at(event, "series.count")
    return trees.int_at(event, "count") or 1


class Events(Strategy):
    """v1 Event, validated leniently for compatibility with old clients."""

    allows_unqualified_finalizers = True
    skips_schema_validation = True
    creates_on_update = True
    name_rule = staticmethod(names.path_segment_errors)
    controller_error_path: ClassVar[str] = "reportingComponent"
    field_paths = selectable(
        *(f"involvedObject.{key}" for key in _REFERENCE_FIELDS),
        "reason",
        "reportingComponent",
        "type",
    )
    columns: ClassVar[tuple[Column, ...]] = (
        Column("Last Seen", _last_seen_cell, description="Time since the last occurrence."),
        cols.at("Type", "type"),
        cols.at("Reason", "reason"),
        cols.computed("Object", _object_cell, "The object that the event is about."),
        cols.at("Subobject", "involvedObject.fieldPath", wide=True),
        cols.computed("Source", _source_cell, "The component that reported the event.", wide=True),
        cols.computed(
            "Message",
            lambda obj: trees.text_at(obj, "message").strip(),
            "Description of the event.",
        ),
        Column(
            "First Seen",
            _first_seen_cell,
            priority=1,
            description="Time since the first occurrence.",
        ),
        cols.computed("Count", _count_cell, "Number of occurrences.", wide=True),
        Column("Name", cols.NAME.value, format="name", priority=1, description="The event's name."),
    )

    def validate(self, obj: Json) -> Causes:
        """Check involvedObject's namespace, and the reporting fields if eventTime is set."""
        involved_namespace = trees.text_at(obj, "involvedObject.namespace")
        event_namespace = trees.namespace_of(obj)
        has_event_time = bool(obj.get("eventTime"))
        # An event about a namespaced object must be in that object's namespace, unless the event
        # has an eventTime. An event about a cluster-scoped object must be in "default"; with an
        # eventTime, "kube-system" is allowed too.
        if involved_namespace:
            is_valid = has_event_time or involved_namespace == event_namespace
        else:
            is_valid = event_namespace == "default" or (
                has_event_time and event_namespace == "kube-system"
            )
        if not is_valid:
            yield checks.invalid(
                "involvedObject.namespace", involved_namespace, "does not match event.namespace"
            )
        if has_event_time:
            yield from _validate_reporting(obj, self.controller_error_path)

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Add the `source` field selector."""
        source = trees.text_at(obj, "source.component") or trees.text_at(obj, "reportingComponent")
        return {**super().selectable_fields(obj), "source": source}


def _validate_reporting(event: Json, controller_error_path: str) -> Causes:
    """Validate the fields that are required on events with an eventTime."""
    controller = event.get("reportingComponent")
    if not controller:
        yield checks.required(controller_error_path)
    yield from checks.named(controller_error_path, controller, names.qualified_name_errors)
    for key in ("reportingInstance", "action", "reason"):
        if not event.get(key):
            yield checks.required(key)
        yield from _validate_length(key, event, REPORTING_FIELD_BYTES_MAX)
    yield from _validate_length("message", event, MESSAGE_BYTES_MAX)


def _validate_length(key: str, event: Json, bytes_max: int) -> Causes:
    if len((event.get(key) or "").encode()) > bytes_max:
        yield checks.invalid(key, "", f"can have at most {bytes_max} characters")


def _as_v1(event: Json) -> Json:
    return convert.to_storage(event, convert.NEW_EVENTS)


def _with_conversion_to_v1(column: Column) -> Column:
    """Adapt a column of v1 Events to events.k8s.io/v1."""
    return replace(column, value=lambda event, now: column.value(_as_v1(event), now))


class NewEvents(Events):
    """events.k8s.io/v1 Event, with different field selectors and stricter validation.

    As in Kubernetes, errors use the v1 field names.
    """

    allows_unqualified_finalizers = False
    name_rule = staticmethod(names.dns1123_subdomain_errors)
    controller_error_path = "reportingController"
    columns = tuple(_with_conversion_to_v1(column) for column in Events.columns)
    field_paths = selectable(
        "reason",
        "type",
        reportingController="reportingComponent",
        **{f"regarding_{key}": f"involvedObject.{key}" for key in _REFERENCE_FIELDS},
    )

    def validate(self, obj: Json) -> Causes:
        """Validate the event in its v1 form."""
        yield from super().validate(_as_v1(obj))

    def validate_create(self, obj: Json) -> Causes:
        """Require eventTime and a valid type, and forbid the deprecated fields."""
        event = _as_v1(obj)
        yield from _validate_series(event)
        if not event.get("eventTime"):
            yield checks.required("eventTime")
        if event.get("type") not in _TYPES:
            yield checks.invalid("type", "", f"has invalid value: {event.get('type') or ''}")
        for key in ("firstTimestamp", "lastTimestamp", "count", "source"):
            if event.get(key):
                yield checks.invalid(key, "", "needs to be unset")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Only the series may change; the other fields are immutable."""
        new_v1 = _as_v1(new)
        old_v1 = _as_v1(old)
        if new_v1.get("series") != old_v1.get("series"):
            yield from _validate_series(new_v1)
        for key, error_path in _ERROR_PATH_BY_IMMUTABLE_FIELD.items():
            value_if_unset: Json | None = {} if key in ("involvedObject", "source") else None
            if new_v1.get(key, value_if_unset) != old_v1.get(key, value_if_unset):
                yield checks.invalid(
                    error_path, _in_go_form(key, new_v1.get(key)), checks.IMMUTABLE
                )

    def selectable_fields(self, obj: Json) -> Mapping[str, str]:
        """Read the selectable fields from the v1 form, without the `source` that `Events` adds."""
        return Strategy.selectable_fields(self, _as_v1(obj))


def _validate_series(event: Json) -> Causes:
    series = event.get("series")
    if series is not None:
        if (series.get("count") or 0) < SERIES_COUNT_MIN:
            yield checks.invalid("series.count", "", f"should be at least {SERIES_COUNT_MIN}")
        if not series.get("lastObservedTime"):
            yield checks.required("series.lastObservedTime")


def _in_go_form(key: str, value: Any) -> Any:
    """Return a field's value as Kubernetes prints it in an error: with Go's field names."""
    if key in ("involvedObject", "related") and value is not None:
        return checks.with_go_names(
            value,
            Kind="kind",
            Namespace="namespace",
            Name="name",
            UID="uid",
            APIVersion="apiVersion",
            ResourceVersion="resourceVersion",
            FieldPath="fieldPath",
        )
    if key == "source":
        return checks.with_go_names(value or {}, Component="component", Host="host")
    return value
