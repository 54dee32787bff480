"""Checks the ResourceRef of a gRPC call, and maps it to authorization attributes and REST paths.

Unlike a REST path, a ResourceRef can combine its fields freely. A call is authorized for the fields
as given, so a field that the operation would ignore must be refused. Otherwise a RoleBinding in any
namespace would grant access to cluster-scoped resources.
"""

from urllib.parse import parse_qsl, quote, unquote, urlencode

from google.protobuf.message import Message

from pybernetes.machinery.errors import BadRequest, MethodNotAllowed, NotFound
from pybernetes.primitives.memo import memoized
from pybernetes.rpc.objects import v1_pb2 as pb
from pybernetes.schema.scheme import ResourceType
from pybernetes.transport.http.limits import HttpLimits
from pybernetes.transport.http.query import Query

from ..core.auth.accesses import SELECTOR_VERBS, access_to
from ..core.auth.grants import Access
from ..core.served_resources import NOT_ALLOWED_TEXT, NOT_FOUND_TEXT
from ..http.paths import parse as parse_path
from ..http.paths import verb_of

TARGET_BYTES_MAX = HttpLimits().target_bytes_max
"""The longest URL (path and query) that a REST request may have."""
_cached_access = memoized(access_to)


def access_of(ref: pb.ResourceRef, verb: str) -> Access:
    """Return the attributes that a call is authorized and audited with."""
    coordinates = (ref.group, ref.version, ref.resource, ref.namespace, ref.name, ref.subresource)
    return _cached_access(verb, *coordinates)


def access_of_path(target: str) -> tuple[Access, str, str]:
    """Return the authorization attributes, API group and version for a GET request.

    `target` is a path with its query, such as `/api/v1/pods?watch=1`. The group is empty if the
    path belongs to none. Raises BadRequest.
    """
    if not (target.isascii() and target.isprintable()) or " " in target:
        raise BadRequest("path: must be percent-encoded")
    encoded, _, query = target.partition("?")
    decoded = unquote(encoded)
    path = parse_path(decoded)
    if path is None:  # not a resource's path, such as /healthz or a discovery document
        match decoded.strip("/").split("/"):
            case ["apis", group, version]:
                return Access(verb="get", path=decoded), group, version
        return Access(verb="get", path=decoded), "", ""
    verb = verb_of("GET", path, Query(parse_qsl(query, keep_blank_values=True)))
    access = access_to(
        verb, path.group, path.version, path.resource, path.namespace, path.name, path.subresource
    )
    return access, path.group, path.version


def check_segments(ref: pb.ResourceRef) -> None:
    """Raise BadRequest for a field that is not a single path segment."""
    for value in (ref.group, ref.version, ref.resource, ref.namespace, ref.name, ref.subresource):
        if "/" in value:
            raise BadRequest(f'ref: "{value}" may not contain "/"')


def check_scope(ref: pb.ResourceRef, verb: str, served: ResourceType) -> None:
    """Refuse a namespace or a name that does not fit the resource and the verb, as REST does."""
    is_namespaced = served.resource.namespaced
    if ref.namespace and not is_namespaced:
        raise NotFound(NOT_FOUND_TEXT)
    if verb in SELECTOR_VERBS:  # list, watch and deletecollection take a name only as a filter
        return
    if ref.name and is_namespaced and not ref.namespace:
        raise NotFound(NOT_FOUND_TEXT)
    needs_name = verb != "create" or bool(ref.subresource)
    if bool(ref.name) != needs_name:
        raise MethodNotAllowed(NOT_ALLOWED_TEXT)


def check_size(*parts: Message | None) -> None:
    """Refuse names and selectors that would not fit into a REST request's URL."""
    if sum(part.ByteSize() for part in parts if part is not None) > TARGET_BYTES_MAX:
        raise BadRequest(f"names and selectors may have {TARGET_BYTES_MAX} bytes together")


def rest_uri(ref: pb.ResourceRef, selection: pb.Selection | None, query: Query) -> str:
    """Return the REST path and query of the same request."""
    pairs = query.pairs()
    if selection is not None:
        pairs += [
            ("labelSelector", selection.label_selector),
            ("fieldSelector", selection.field_selector),
        ]
    text = urlencode([(name, value) for name, value in pairs if value])
    return f"{rest_path(ref)}?{text}" if text else rest_path(ref)


def rest_path(ref: pb.ResourceRef) -> str:
    """Return the REST path of the same collection, object or subresource."""
    parts = ["apis", ref.group, ref.version] if ref.group else ["api", ref.version]
    if ref.namespace:
        parts += ["namespaces", ref.namespace]
    parts += [ref.resource, *filter(None, (ref.name, ref.subresource))]
    return "".join(f"/{quote(part, safe=':@')}" for part in parts)
