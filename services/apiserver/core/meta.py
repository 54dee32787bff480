"""ObjectMeta on writes: the fields that are filled in, preserved or rejected.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/registry/rest/{create,update}.go and
staging/src/k8s.io/apimachinery/pkg/api/validation/objectmeta.go.
"""

from collections.abc import Mapping
from dataclasses import replace
from datetime import datetime
from typing import Any, Protocol

from pybernetes.machinery import errors, names, timestamps
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json, Resource

from . import trees
from .resource import Strategy
from .resource import keep as keep_old_value
from .rules import checks
from .rules.checks import Causes

STALE = (
    "the object has been modified; please apply your changes to the latest version and try again"
)
VERSION_OF_NEW = "resourceVersion should not be set on objects to be created"
ANNOTATIONS_BYTES_MAX = 256 * 1024
"""Limit on the total size of an object's annotation keys and values, as in Kubernetes."""

_DUPLICATE_OWNERS = (
    ".metadata.ownerReferences contains duplicate entries; API server dedups owner references in "
    "1.20+, and may reject such requests as early as 1.24; please fix your requests; duplicate "
    "UID(s) observed: "
)
_DROPPED_ON_CREATE = ("managedFields", "selfLink", "resourceVersion")
_DELETION_FIELDS = ("deletionTimestamp", "deletionGracePeriodSeconds")


class Ids(Protocol):
    """A source of UIDs and random name suffixes."""

    def uid(self) -> str:
        """Return a new uid."""
        ...

    def suffix(self, length: int = 5) -> str:
        """Return random characters for a generated name."""
        ...


def prepare_metadata_for_create(
    obj: Json, resource: Resource, namespace: str, now: datetime, ids: Ids
) -> None:
    """Set the server-owned metadata of a new object, in place.

    `namespace` is the request's. Raises BadRequest if the object names another one.
    """
    metadata = trees.ensure(obj, "metadata")
    check_version_of_new(trees.text_at(metadata, "resourceVersion"))
    match_request_namespace(metadata, resource, namespace)
    for key in _DROPPED_ON_CREATE:
        metadata.pop(key, None)
    if metadata.get("generateName") and not metadata.get("name"):
        suffix = ids.suffix(names.GENERATED_SUFFIX_LENGTH)
        metadata["name"] = names.generated(metadata["generateName"], suffix)
    metadata["uid"] = ids.uid()
    metadata["creationTimestamp"] = timestamps.format(now)


def generated_name_conflict(resource: Resource, name: str) -> errors.AlreadyExists:
    """Return the error for the last of several generated names that were all taken.

    Kubernetes: `NewGenerateNameConflict`.
    """
    taken = errors.already_exists(resource, name)
    return errors.AlreadyExists(
        f"{taken.message}, the server was not able to generate a unique name for the object",
        details={**taken.details, "retryAfterSeconds": 1},
    )


def clear_deletion(obj: Json) -> None:
    """Remove, in place, the marks of a deletion from an object that is POSTed.

    As in Kubernetes, they stay if an update or an apply creates the object.
    """
    for key in _DELETION_FIELDS:
        trees.dict_at(obj, "metadata").pop(key, None)


def drop_duplicate_owners(obj: Json) -> list[str]:
    """Remove repeated owner references in place; return a warning if there were any."""
    references = trees.list_at(obj, "metadata.ownerReferences")
    if len(references) < 2:
        return []
    unique: dict[tuple[Any, ...], Json] = {}
    repeated_uids = []
    for reference in references:
        first = unique.setdefault(tuple(sorted(reference.items())), reference)
        if first is not reference:
            repeated_uids.append(reference.get("uid", ""))
    obj["metadata"]["ownerReferences"] = list(unique.values())
    return [_DUPLICATE_OWNERS + ", ".join(repeated_uids)] if repeated_uids else []


def prepare_metadata_for_update(
    new: Json, old: Json, resource: Resource, *, name: str, namespace: str
) -> None:
    """Copy the immutable metadata from `old`, in place, and check the update's preconditions.

    `name` and `namespace` are the request's. `old` must have its resourceVersion; `new` has the one
    it was read at, or none for an unconditional update. Raises BadRequest if the object does not
    match the request, and Conflict if it is stale.
    """
    metadata = trees.ensure(new, "metadata")
    old_metadata = trees.dict_at(old, "metadata")
    match_request_namespace(metadata, resource, namespace)
    match_request_name(metadata, name)
    check_preconditions({"resourceVersion": named_version(metadata)}, old, resource)
    metadata.pop("managedFields", None)
    metadata.pop("selfLink", None)
    # The UID and the deletion fields are not always overwritten, so that `validate_metadata_update`
    # can reject an attempt to change them.
    if not metadata.get("uid"):
        keep_old_value(metadata, old_metadata, "uid")
    for key in ("creationTimestamp", "generation"):
        keep_old_value(metadata, old_metadata, key)
    if "deletionTimestamp" in old_metadata:
        keep_old_value(metadata, old_metadata, "deletionTimestamp")
    if "deletionGracePeriodSeconds" not in metadata:
        keep_old_value(metadata, old_metadata, "deletionGracePeriodSeconds")
    metadata["resourceVersion"] = old_metadata.get("resourceVersion", "")


def check_version_of_new(version: str) -> None:
    """Raise BadRequest if a new object's resourceVersion is a number other than zero."""
    if version.isascii() and version.isdigit() and version.strip("0"):
        raise BadRequest(VERSION_OF_NEW)


def check_has_name(obj: Json, name: str) -> None:
    """Raise BadRequest if an object lacks a name; `name` is the one in the URL."""
    if not trees.name_of(obj):
        raise BadRequest(
            f"the name of the object ({name} based on URL) was undeterminable: "
            "name must be provided"
        )


def check_version_is_named(new: Json, resource: Resource, strategy: Strategy, name: str) -> None:
    """Raise Invalid if an update lacks a resourceVersion and the strategy requires one."""
    if strategy.needs_resource_version and not named_version(trees.dict_at(new, "metadata")):
        cause = checks.invalid("metadata.resourceVersion", 0, "must be specified for an update")
        # Kubernetes reports the plural resource name here, since the kind is not available.
        raise errors.invalid(replace(resource, kind=resource.plural), name, [cause])


def named_version(metadata: Json) -> str:
    """Return the resourceVersion, or "" if it is unset or `0`."""
    version = trees.text_at(metadata, "resourceVersion")
    return "" if version == "0" else version


def check_preconditions(
    preconditions: Mapping[str, Any] | None, current: Json, resource: Resource
) -> None:
    """Raise Conflict unless the object matches the UID and resourceVersion preconditions."""
    expected = preconditions or {}
    uid = expected.get("uid")
    version = expected.get("resourceVersion")
    name = trees.name_of(current)
    current_uid = trees.text_at(current, "metadata.uid")
    if uid and uid != current_uid:
        raise errors.conflict(
            resource,
            name,
            f"Precondition failed: UID in precondition: {uid}, UID in object meta: {current_uid}",
        )
    if version and version != trees.text_at(current, "metadata.resourceVersion"):
        raise errors.conflict(resource, name, STALE)


def validate_metadata(obj: Json, resource: Resource, strategy: Strategy) -> Causes:
    """Validate the metadata of an object before it is stored."""
    metadata = trees.dict_at(obj, "metadata")
    yield from validate_name(metadata, strategy.name_rule)
    if resource.namespaced:
        if not metadata.get("namespace"):
            yield checks.required("metadata.namespace")
        else:
            yield from checks.named(
                "metadata.namespace", metadata["namespace"], names.dns1123_label_errors
            )
    elif metadata.get("namespace"):
        yield checks.forbidden("metadata.namespace", "not allowed on this type")
    if (generation := metadata.get("generation", 0)) < 0:
        yield from checks.at_least("metadata.generation", generation, 0)
    yield from checks.labels("metadata.labels", metadata.get("labels") or {})
    yield from _validate_annotations(metadata.get("annotations") or {})
    yield from _validate_owners(metadata.get("ownerReferences") or [])
    yield from _validate_finalizers(
        metadata.get("finalizers") or [], needs_path=not strategy.allows_unqualified_finalizers
    )


def validate_metadata_update(new: Json, old: Json, strategy: Strategy) -> Causes:
    """Forbid changing immutable metadata, and adding finalizers to a terminating object."""
    new_metadata = trees.dict_at(new, "metadata")
    old_metadata = trees.dict_at(old, "metadata")
    for key in ("name", "namespace", "uid", "creationTimestamp", *_DELETION_FIELDS):
        yield from checks.immutable(f"metadata.{key}", new_metadata.get(key), old_metadata.get(key))
    if old_metadata.get("deletionTimestamp"):
        added = sorted(
            set(new_metadata.get("finalizers") or ()) - set(old_metadata.get("finalizers") or ())
        )
        if added:
            finalizers_text = ", ".join(f'"{finalizer}"' for finalizer in added)
            yield checks.forbidden(
                "metadata.finalizers",
                "no new finalizers can be added if the object is being deleted, "
                f"found new finalizers []string{{{finalizers_text}}}",
            )


def match_request_name(metadata: Json, name: str) -> None:
    """Default the name to the request's. Raises BadRequest if they differ."""
    actual = metadata.setdefault("name", name)
    if actual != name:
        raise BadRequest(
            f"the name of the object ({actual}) does not match the name on the URL ({name})"
        )


def match_request_namespace(metadata: Json, resource: Resource, namespace: str) -> None:
    """Default the namespace to the request's. Raises BadRequest if they differ."""
    if not resource.namespaced:
        metadata.pop("namespace", None)
        return
    actual = metadata.get("namespace") or ""
    if actual and namespace and actual != namespace:
        raise BadRequest(
            "the namespace of the provided object does not match the namespace sent on the request"
        )
    metadata["namespace"] = actual or namespace


def validate_name(metadata: Json, rule: checks.NameRule) -> Causes:
    """Validate the name and generateName."""
    prefix = metadata.get("generateName")
    if prefix:
        # A prefix may end with a hyphen, since the suffix follows.
        sample_name = f"{prefix[:-1]}a" if prefix.endswith("-") else prefix
        for message in rule(sample_name):
            yield checks.invalid("metadata.generateName", prefix, message)
    if not metadata.get("name"):
        yield checks.required("metadata.name", "name or generateName is required")
    else:
        yield from checks.named("metadata.name", metadata["name"], rule)


def _validate_annotations(annotations: Mapping[str, str]) -> Causes:
    yield from checks.annotation_keys("metadata.annotations", annotations)
    if trees.bytes_of(annotations) > ANNOTATIONS_BYTES_MAX:
        yield checks.too_long("metadata.annotations", ANNOTATIONS_BYTES_MAX)


def _validate_owners(references: list[Json]) -> Causes:
    field = "metadata.ownerReferences"
    first_controller = ""
    for reference in references:
        api_version = reference.get("apiVersion") or ""
        _group, _, version = api_version.rpartition("/")
        if not version or api_version.count("/") > 1:
            yield checks.invalid(f"{field}.apiVersion", api_version, "version must not be empty")
        for key in ("kind", "name", "uid"):
            if not reference.get(key):
                yield checks.invalid(f"{field}.{key}", "", "must not be empty")
        if api_version == "v1" and reference.get("kind") == "Event":
            yield checks.invalid(
                field, reference, "/v1, Kind=Event is disallowed from being an owner"
            )
        if reference.get("controller"):
            name = f"{reference.get('kind')}/{reference.get('name')}"
            if first_controller:
                yield checks.invalid(
                    field,
                    references,
                    "Only one reference can have Controller set to true. Found "
                    f'"true" in references for {first_controller} and {name}',
                )
            first_controller = first_controller or name


def _validate_finalizers(finalizers: list[str], *, needs_path: bool) -> Causes:
    """Validate finalizer names.

    With `needs_path`, custom ones must look like `example.com/name`.
    """
    for index, finalizer in enumerate(finalizers):
        yield from checks.named("metadata.finalizers", finalizer, names.qualified_name_errors)
        if needs_path:
            yield from checks.named(f"metadata.finalizers[{index}]", finalizer, checks.finalizer)
    if "orphan" in finalizers and "foregroundDeletion" in finalizers:
        yield checks.invalid(
            "metadata.finalizers",
            finalizers,
            "finalizer orphan and foregroundDeletion cannot be both set",
        )
