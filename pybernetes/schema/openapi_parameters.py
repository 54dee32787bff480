"""The parameters of the API's operations: one table for both versions of OpenAPI.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/apis/meta/v1/types.go (ListOptions and kin).
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from .types import Scalar, Type


@dataclass(frozen=True, slots=True)
class Parameter:
    """A parameter in the path or the query of a URL."""

    name: str
    description: str
    type: str = "string"
    is_in_path: bool = False


NAME: Final = Parameter("name", "Name of the object.", is_in_path=True)
NAMESPACE: Final = Parameter("namespace", "Namespace of the object.", is_in_path=True)
PATH: Final = Parameter("path", "URL path to request from the proxy target.", is_in_path=True)
PRETTY: Final = Parameter("pretty", "If true, the response is indented.")
DRY_RUN: Final = Parameter("dryRun", "Set to All to process the request without persisting it.")
FIELD_MANAGER: Final = Parameter(
    "fieldManager", "Name of the field manager; at most 128 characters."
)
FORCE: Final = Parameter(
    "force", "Take ownership of conflicting fields. Only for server-side apply.", "boolean"
)
FIELD_VALIDATION: Final = Parameter(
    "fieldValidation",
    "How to handle unknown and duplicate fields: Ignore, Warn or Strict. Default: Warn.",
)

_CONTINUE: Final = Parameter("continue", "The continue token from the previous page.")
_SELECTORS: Final = (
    Parameter("fieldSelector", "Select only objects that match this field selector."),
    Parameter("labelSelector", "Select only objects that match this label selector."),
)
_LIST_OPTIONS: Final = (
    Parameter("limit", "Maximum objects per page. A continue token fetches the rest.", "integer"),
    Parameter("resourceVersion", "Required freshness of a list, or the starting point of a watch."),
    Parameter("resourceVersionMatch", "How to interpret resourceVersion: Exact or NotOlderThan."),
    Parameter(
        "sendInitialEvents", "Start a watch with an event for each existing object.", "boolean"
    ),
    Parameter("timeoutSeconds", "Maximum duration of the request, in seconds.", "integer"),
)
LISTING: Final = (
    Parameter("allowWatchBookmarks", "Send BOOKMARK events in a watch.", "boolean"),
    _CONTINUE,
    *_SELECTORS,
    *_LIST_OPTIONS,
    Parameter("watch", "Stream change events instead of returning a list.", "boolean"),
)
CREATING: Final = (DRY_RUN, FIELD_MANAGER, FIELD_VALIDATION)
PATCHING: Final = (*CREATING, FORCE)
DELETING: Final = (
    DRY_RUN,
    Parameter("gracePeriodSeconds", "Seconds that the object has to terminate.", "integer"),
    Parameter(
        "ignoreStoreReadErrorWithClusterBreakingPotential",
        "Force the deletion of an unreadable object, skipping finalizers and preconditions.",
        "boolean",
    ),
    Parameter(
        "orphanDependents",
        "Deprecated; use propagationPolicy. If true, dependents are orphaned.",
        "boolean",
    ),
    Parameter("propagationPolicy", "How dependents are deleted: Orphan, Background or Foreground."),
)
DELETING_MANY: Final = (_CONTINUE, *_SELECTORS, *_LIST_OPTIONS, *DELETING)

_QUERY_TYPES: Final = {
    Scalar.STRING: "string",
    Scalar.BOOL: "boolean",
    Scalar.INT32: "integer",
    Scalar.INT64: "integer",
}


def of_options(options: Type) -> Iterator[Parameter]:
    """Yield the query parameters of an options kind, such as PodExecOptions."""
    comments = options.field_comments
    for name, field in sorted(options.fields.items()):
        if name not in ("apiVersion", "kind") and field.scalar in _QUERY_TYPES:
            yield Parameter(name, comments.get(name, ""), _QUERY_TYPES[field.scalar])
