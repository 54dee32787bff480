"""Parses the options of a request that are not in its body."""

from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.resource import Json
from pybernetes.transport.http.query import Query

from ..core.watching.unreadable import OPTION
from ..operations import Selectors
from ..wire.decode import field_validation
from ..writing.ownership import NAME_CHARS_MAX, UNKNOWN, check_manager
from ..writing.patches import PatchType
from ..writing.registry import Options
from .messages import Request
from .negotiate import body_type


def selectors(query: Query) -> Selectors:
    """Return which objects a request is about."""
    return Selectors(query.text("labelSelector"), query.text("fieldSelector"))


def options(request: Request) -> Options:
    """Return the options of a write. Raises BadRequest, Invalid."""
    query = request.query
    manager = query.text("fieldManager")
    if manager:
        check_manager(manager)
    elif request.header("content-type").startswith(PatchType.APPLY.value):
        manager = ""
    else:
        manager = request.header("user-agent").partition("/")[0][:NAME_CHARS_MAX] or UNKNOWN
    return Options(
        is_dry(query),
        field_validation(query.text("fieldValidation")),
        manager=manager,
        force=query.flag("force"),
    )


def is_dry(query: Query) -> bool:
    """Return whether nothing is to be stored. Raises BadRequest."""
    given = [value for value in query.all("dryRun") if value]
    for value in given:
        if value != "All":
            raise BadRequest(f'dryRun: Unsupported value: "{value}": supported values: "All"')
    return bool(given)


def deletion(query: Query) -> Json:
    """Return the options of a deletion that come in its URL."""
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
