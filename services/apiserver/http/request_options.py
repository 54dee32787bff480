"""Parses the options of a request that are not in its body."""

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.transport.http.query import Query

from ..core.rules import checks
from ..core.watching.unreadable import UNSAFE_DELETE_OPTION
from ..targets import Selectors
from ..wire.decode import field_validation
from ..wire.messages import Request
from ..wire.negotiate import body_type
from ..writing.ownership import NAME_CHARS_MAX, UNKNOWN, check_manager
from ..writing.patches import PatchType
from ..writing.registry import Options

_OPTIONS_KIND_BY_METHOD = {
    method: Resource(
        "meta.k8s.io", "v1", f"{verb}Options", f"{verb.lower()}options", namespaced=False
    )
    for method, verb in (
        ("POST", "Create"),
        ("PUT", "Update"),
        ("PATCH", "Patch"),
        ("DELETE", "Delete"),
    )
}
"""The options kind to name in validation errors about a request's options."""
_VALIDATIONS = ("", "Ignore", "Strict", "Warn")


def selectors(query: Query) -> Selectors:
    """Return a request's label and field selectors."""
    return Selectors(query.text("labelSelector"), query.text("fieldSelector"))


def has_initial_events(query: Query) -> bool:
    """Return whether a watch starts with all existing objects, and so costs as much as a list."""
    return query.text("resourceVersion") in ("", "0") or query.flag("sendInitialEvents")


def write_options(request: Request, *, compares_bytes: bool) -> Options:
    """Return the options of a write. Raises BadRequest, Invalid."""
    query = request.query
    manager = query.text("fieldManager")
    if manager:
        check_manager(manager, _OPTIONS_KIND_BY_METHOD[request.method])
    elif request.header("content-type").startswith(PatchType.APPLY.value):
        manager = ""  # an apply gets no default, and is rejected later
    else:
        # The default is the client's name: "kubectl" for the User-Agent "kubectl/v1.36.0".
        manager = request.header("user-agent").partition("/")[0][:NAME_CHARS_MAX] or UNKNOWN
    validation = query.text("fieldValidation")
    if validation not in _VALIDATIONS:
        cause = checks.not_supported("fieldValidation", validation, _VALIDATIONS)
        raise errors.invalid(_OPTIONS_KIND_BY_METHOD[request.method], "", [cause])
    return Options(
        dry_run=is_dry_run(request),
        validation=field_validation(validation),
        manager=manager,
        force=query.flag("force"),
        compares_bytes=compares_bytes,
    )


def is_dry_run(request: Request) -> bool:
    """Return whether the request is a dry run. Raises Invalid."""
    values = [value for value in request.query.all("dryRun") if value]
    if any(value != "All" for value in values):
        cause = checks.not_supported("dryRun", values, ("All",))
        raise errors.invalid(_OPTIONS_KIND_BY_METHOD[request.method], "", [cause])
    return bool(values)


def delete_options_of(query: Query) -> Json:
    """Return the DeleteOptions in the query string."""
    delete_options: Json = {}
    if (grace_s := query.number("gracePeriodSeconds")) is not None:
        delete_options["gracePeriodSeconds"] = grace_s
    if policy := query.text("propagationPolicy"):
        delete_options["propagationPolicy"] = policy
    if (orphans := query.optional_flag("orphanDependents")) is not None:
        delete_options["orphanDependents"] = orphans
    if query.optional_flag(UNSAFE_DELETE_OPTION):
        delete_options[UNSAFE_DELETE_OPTION] = True
    return delete_options


def media_type(request: Request) -> str:
    """Return the media type of the body. Raises UnsupportedMediaType."""
    return body_type(request.header("content-type"))
