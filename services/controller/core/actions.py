"""The actions that a reconciler can return. They are plain values; `perform.py` executes them.

Each write carries the observed object. Its uid is always a precondition, and so is its
resourceVersion unless the action opts out. An action based on a stale cache therefore fails instead
of doing harm.
"""

from collections.abc import Mapping
from dataclasses import field
from datetime import datetime
from typing import Any, ClassVar, Protocol

import msgspec

from pybernetes.api.core_v1 import Namespace
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass


class Object(Protocol):
    """A typed API object of any kind."""

    resource: ClassVar[Resource]

    @property
    def metadata(self) -> ObjectMeta:
        """The object's metadata: name, UID, ownerReferences and resourceVersion."""
        ...


@dataclass(frozen=True, slots=True)
class WriteEvents:
    """The Events to record on `about` when a write succeeds or fails.

    In a message, `{name}` is replaced by the written object's name and `{error}` by the error. An
    empty reason records no Event.
    """

    about: Object
    reason: str
    message: str
    reason_failed: str = ""
    message_failed: str = ""


@dataclass(frozen=True, slots=True)
class Create:
    """Create an object from its JSON tree."""

    kind: type[Object]
    tree: Json
    events: WriteEvents | None = None


@dataclass(frozen=True, slots=True)
class Delete:
    """Delete the object with this uid; NotFound counts as success."""

    obj: Object
    propagation: str | None = None
    grace_period_s: int | None = None
    is_versioned: bool = False
    """Whether the resourceVersion is a precondition too."""
    events: WriteEvents | None = None


@dataclass(frozen=True, slots=True)
class Patch:
    """Apply a merge patch, in which None removes a field, to the object with this uid."""

    obj: Object
    tree: Json
    subresource: str = ""
    is_versioned: bool = True
    """Whether the resourceVersion is a precondition too; not needed for single-writer fields."""
    events: WriteEvents | None = None
    manager: str = ""
    """The field manager, if it is not the controller's."""
    is_strategic: bool = False
    """Whether it is a strategic merge patch, which merges lists instead of replacing them."""


@dataclass(frozen=True, slots=True)
class Adopt:
    """Make `owner` the controller of an orphan, if the owner still exists.

    As in Kubernetes, the orphan's resourceVersion is no precondition. It is adopted even if its
    labels have just changed.
    """

    owner: Object
    obj: Object
    finalizer: str = ""
    """A finalizer to add to the orphan in the same write."""


@dataclass(frozen=True, slots=True)
class Batch:
    """Independent writes that run concurrently; creates use slow start.

    Slow start begins with one create and adds one more for each success. If a quota rejects the
    first, the API server does not get hundreds of requests.
    """

    actions: tuple[Create | Delete | Patch, ...]


@dataclass(frozen=True, slots=True)
class DeleteContents:
    """Delete all objects of some resources in a namespace; a failure does not block the rest."""

    contents: tuple[Resource, ...]
    namespace: str
    one_by_one: Mapping[Resource, tuple[str, ...]] = field(default_factory=dict)
    """The object names of those `contents` that lack the verb `deletecollection`."""


@dataclass(frozen=True, slots=True)
class Finalize:
    """Remove the `kubernetes` finalizer from a namespace that is now empty."""

    namespace: Namespace


@dataclass(frozen=True, slots=True)
class RecordEvent:
    """Record an Event."""

    about: Object
    type: str
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class RecheckAt:
    """Requeue the object at this time, even if nothing changes until then."""

    when: datetime


type Write = Create | Delete | Patch | Adopt
type Action = Write | Batch | DeleteContents | Finalize | RecordEvent | RecheckAt


def pod_create_events(owner: Object) -> WriteEvents:
    """Return the Events that a workload gets for creating a pod. Kubernetes: `createPods`."""
    return WriteEvents(
        about=owner,
        reason="SuccessfulCreate",
        message="Created pod: {name}",
        reason_failed="FailedCreate",
        message_failed="Error creating: {error}",
    )


def pod_delete_events(owner: Object) -> WriteEvents:
    """Return the Events that a workload gets for deleting a pod. Kubernetes: `DeletePod`."""
    return WriteEvents(
        about=owner,
        reason="SuccessfulDelete",
        message="Deleted pod: {name}",
        reason_failed="FailedDelete",
        message_failed="Error deleting: {error}",
    )


def written_kinds(action: Action) -> set[type[Object]]:
    """Return the kinds that an action writes, whose caches may be stale if its outcome is unknown.

    DeleteContents reports no kinds, because repeating it does no harm.
    """
    match action:
        case Create(kind):
            return {kind}
        case Delete(obj=obj) | Patch(obj=obj) | Adopt(obj=obj):
            return {type(obj)}
        case Finalize():
            return {Namespace}
        case Batch(writes):
            return {kind for write in writes for kind in written_kinds(write)}
        case _:
            return set()


def tree_of(struct: msgspec.Struct) -> Json:
    """Return the JSON tree of a Struct, defaults left out."""
    tree: Json = _format_timestamps(msgspec.to_builtins(struct, builtin_types=(datetime,)))
    return tree


def replacement_patch(struct: msgspec.Struct) -> Json:
    """Return a merge patch that replaces the target's fields with those of `struct`.

    A field that `tree_of` leaves out is null in the patch, which deletes it. This applies only to
    the top level: nested objects are merged as usual.
    """
    tree = tree_of(struct)
    return {name: tree.get(name) for name in struct.__struct_encode_fields__}


def string_map_patch(old: Mapping[str, str], new: Mapping[str, str]) -> Json:
    """Return the merge patch from one map of strings to another."""
    changed: Json = {key: value for key, value in new.items() if old.get(key) != value}
    return changed | {key: None for key in old if key not in new}


def _format_timestamps(value: Any) -> Any:
    """Recursively replace datetimes by API timestamps."""
    match value:
        case datetime():
            return timestamps.format(value)
        case dict():
            return {key: _format_timestamps(member) for key, member in value.items()}
        case list() | tuple():
            return [_format_timestamps(member) for member in value]
        case _:
            return value
