"""Parses the options of a request that are not in its body."""

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.transport.http.query import Query

from ..core.rules import checks
from ..core.watching.unreadable import OPTION
from ..operations import Selectors
from ..wire.decode import field_validation
from ..writing.ownership import NAME_CHARS_MAX, UNKNOWN, check_manager
from ..writing.patches import PatchType
from ..writing.registry import Options
from .messages import Request
from .negotiate import body_type

_OPTIONS = {
    method: Resource("meta.k8s.io", "v1", f"{verb}Options", f"{verb.lower()}options", False)
    for method, verb in (
        ("POST", "Create"),
        ("PUT", "Update"),
        ("PATCH", "Patch"),
        ("DELETE", "Delete"),
    )
}
"""The kind that an error about a request's options names."""
_VALIDATIONS = ("", "Ignore", "Strict", "Warn")


def selectors(query: Query) -> Selectors:
    """Return a request's label and field selectors."""
    return Selectors(query.text("labelSelector"), query.text("fieldSelector"))


def options(request: Request) -> Options:
    """Return the options of a write. Raises BadRequest, Invalid."""
    query = request.query
    manager = query.text("fieldManager")
    if manager:
        check_manager(manager, _OPTIONS[request.method])
    elif request.header("content-type").startswith(PatchType.APPLY.value):
        manager = ""
    else:
        manager = request.header("user-agent").partition("/")[0][:NAME_CHARS_MAX] or UNKNOWN
    validation = query.text("fieldValidation")
    if validation not in _VALIDATIONS:
        cause = checks.not_supported("fieldValidation", validation, _VALIDATIONS)
        raise errors.invalid(_OPTIONS[request.method], "", [cause])
    return Options(
        is_dry(request),
        field_validation(validation),
        manager=manager,
        force=query.flag("force"),
    )


def is_dry(request: Request) -> bool:
    """Return whether the request is a dry run. Raises Invalid."""
    given = [value for value in request.query.all("dryRun") if value]
    if any(value != "All" for value in given):
        cause = checks.not_supported("dryRun", given, ("All",))
        raise errors.invalid(_OPTIONS[request.method], "", [cause])
    return bool(given)


def deletion(query: Query) -> Json:
    """Return the DeleteOptions in the query string."""
    given: Json = {}
    if (grace_s := query.number("gracePeriodSeconds")) is not None:
        given["gracePeriodSeconds"] = grace_s
    if policy := query.text("propagationPolicy"):
        given["propagationPolicy"] = policy
    if (orphans := query.optional_flag("orphanDependents")) is not None:
        given["orphanDependents"] = orphans
    if query.optional_flag(OPTION):
        given[OPTION] = True
    return given


def media_type(request: Request) -> str:
    """Return the media type of the body. Raises UnsupportedMediaType."""
    return body_type(request.header("content-type"))
