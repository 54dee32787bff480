"""Parses URL paths into the resources that they name.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/request/requestinfo.go.
"""

from pybernetes.primitives.dataclass import dataclass
from pybernetes.primitives.memo import memoized
from pybernetes.transport.http.query import Query

_NAMESPACE_SUBRESOURCES = ("status", "finalize")

_VERBS = {"POST": "create", "PUT": "update", "PATCH": "patch"}


@dataclass(frozen=True, slots=True)
class ResourcePath:
    """The path of a collection, an object or a subresource."""

    group: str
    version: str
    resource: str
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    rest: str = ""
    """The path after the subresource, which only a proxy request may have."""
    is_watch: bool = False
    """The legacy watch path: `/api/v1/watch/pods` for `/api/v1/pods?watch=1`."""


@memoized
def parse(path: str) -> ResourcePath | None:
    """Parse a resource path; None for a non-resource path.

    A resource path starts with `/api/VERSION` or `/apis/GROUP/VERSION`, and continues with
    `[/watch][/namespaces/NAMESPACE]/RESOURCE[/NAME[/SUBRESOURCE[/REST]]]`.
    """
    parts = path.strip("/").split("/")
    if parts[0] == "api" and len(parts) >= 3:
        group = ""
        version = parts[1]
        parts = parts[2:]
    elif parts[0] == "apis" and len(parts) >= 4:
        group = parts[1]
        version = parts[2]
        parts = parts[3:]
    else:
        return None
    is_watch = parts[0] == "watch" and len(parts) > 1
    if is_watch:
        parts = parts[1:]
    namespace = ""
    # `namespaces/x/pods` is inside a namespace; `namespaces/x/status` is the Namespace's own.
    if parts[0] == "namespaces" and len(parts) >= 3 and parts[2] not in _NAMESPACE_SUBRESOURCES:
        namespace = parts[1]
        parts = parts[2:]
    resource = parts[0]
    name = parts[1] if len(parts) > 1 else ""
    if is_watch:  # only collections and objects are watched
        subresource = ""
        rest = [part for part in parts[2:] if part]
    else:
        subresource = parts[2] if len(parts) > 2 else ""
        rest = parts[3:]
    return ResourcePath(
        group,
        version,
        resource,
        namespace,
        name,
        subresource,
        rest="/".join(rest),
        is_watch=is_watch,
    )


def verb_of(method: str, path: ResourcePath, query: Query) -> str:
    """Return a request's API verb; "" if the method has none."""
    if method in ("GET", "HEAD"):
        if path.is_watch:
            return "watch"
        if path.name:
            return "get"
        return "watch" if query.flag("watch") else "list"
    if path.is_watch:
        return ""
    if method == "DELETE":
        return "delete" if path.name else "deletecollection"
    return _VERBS.get(method, "")
