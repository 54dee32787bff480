"""Every path and operation of the API, for OpenAPI v2 and v3.

The `_VERBS` table at the end of this file says how each Kubernetes verb appears as an operation.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/installer.go and openapi/openapi.go
(operation IDs, tags and response types).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import field
from typing import Final

from pybernetes.primitives.dataclass import dataclass

from . import openapi_parameters as parameters
from .openapi_parameters import Parameter
from .scheme import ResourceType, Scheme
from .types import Subresource, Type

STREAMS: Final = frozenset(("attach", "exec", "portforward", "proxy"))
"""Subresources that stream or proxy to a backend behind the API server."""

_PROXY_METHODS: Final = ("delete", "get", "head", "options", "patch", "post", "put")
_STREAM_METHODS: Final = ("get", "post")
_RETURNED_ON_DELETE: Final = frozenset(
    (
        "persistentvolumeclaims",
        "persistentvolumes",
        "pods",
        "podtemplates",
        "resourcequotas",
        "serviceaccounts",
        "services",
        "csidrivers",
        "csinodes",
        "storageclasses",
        "volumeattachments",
        "volumeattributesclasses",
    )
)
"""Resources whose delete is documented to return the object itself."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One HTTP method on one path."""

    method: str
    id: str
    action: str
    """The value of `x-kubernetes-action`, such as "list" or "connect"."""
    description: str
    tag: str
    group_version_kind: tuple[str, str, str] | None
    body: Type | None = None
    is_body_required: bool = True
    response: Type | None = None
    """None for plain text or a proxied response."""
    untyped: str = ""
    """The name of a response schema that has no protobuf message; see `openapi_schemas.py`."""
    codes: tuple[int, ...] = (200,)
    parameters: tuple[Parameter, ...] = ()
    can_watch: bool = False
    is_deprecated: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Path:
    """A path, its common parameters and its operations."""

    path: str
    parameters: tuple[Parameter, ...]
    operations: list[Operation] = field(default_factory=list)


def root(group: str, version: str = "") -> str:
    """Return the root path of a group or version, without the leading slash: `apis/apps/v1`."""
    prefix = f"apis/{group}" if group else "api"
    return f"{prefix}/{version}" if version else prefix


def identifier(text: str, *, is_upper: bool) -> str:
    """Convert text to an identifier: `rbac.authorization` becomes `RbacAuthorization`."""
    words = "".join(char if char.isalnum() or char == "_" else " " for char in text).split()
    joined = "".join(word[:1].upper() + word[1:] for word in words)
    return joined if is_upper else joined[:1].lower() + joined[1:]


def names(group: str, version: str = "") -> tuple[str, str]:
    """Return a group version's part of operation IDs, and its tag: ("AppsV1", "apps_v1")."""
    short = (group or "core").removesuffix(".k8s.io")
    tag = identifier(short, is_upper=False)
    if version:
        tag += f"_{version}"
    return identifier(short, is_upper=True) + version[:1].upper() + version[1:], tag


def paths(scheme: Scheme, group: str, version: str) -> list[Path]:
    """Return every path of a group and version, sorted."""
    all_paths: list[Path] = []
    for resource_type in scheme.resources():
        if (resource_type.resource.group, resource_type.resource.version) == (group, version):
            all_paths += _PathBuilder(scheme, resource_type).paths()
    return sorted((path for path in all_paths if path.operations), key=lambda path: path.path)


class _PathBuilder:
    """Builds the paths of one resource.

    An operation's ID joins its verb, group, scope, kind and suffix, as in
    `readAppsV1NamespacedDeploymentScale`.
    """

    def __init__(self, scheme: Scheme, resource_type: ResourceType) -> None:
        resource = resource_type.resource
        self._scheme = scheme
        self._resource_type = resource_type
        self._kind = resource.kind
        self._group_id, self._tag = names(resource.group, resource.version)
        self._scope = "Namespaced" if resource.namespaced else ""
        self._scope_parameters = (parameters.NAMESPACE,) if resource.namespaced else ()
        self._root = f"/{root(resource.group, resource.version)}/"
        namespace_prefix = "namespaces/{namespace}/" if resource.namespaced else ""
        self._collection = f"{namespace_prefix}{resource.plural}"

    def paths(self) -> Iterator[Path]:
        """Yield the paths; some may be without operations."""
        verbs = self._resource_type.verbs
        scope_parameters = self._scope_parameters
        collection = self._path(self._collection, *scope_parameters)
        single_object = self._path(self._collection + "/{name}", parameters.NAME, *scope_parameters)
        for verb in verbs:
            if verb in _COLLECTION_VERBS:
                collection.operations.append(self._verb_operation(verb, self._scope))
            elif verb in _OBJECT_VERBS:
                single_object.operations.append(self._verb_operation(verb, self._scope))
        yield collection
        yield single_object
        plural = self._resource_type.resource.plural
        if "list" in verbs and self._scope:
            all_namespaces = self._path(plural)
            all_namespaces.operations.append(
                self._verb_operation("list", scope="", suffix="ForAllNamespaces")
            )
            yield all_namespaces
        if "watch" in verbs:
            yield from self._watches(plural)
        for name, subresource in self._resource_type.subresources.items():
            yield from self._subresource_paths(name, subresource)

    def _watches(self, plural: str) -> Iterator[Path]:
        """Yield the deprecated paths under `watch/`."""
        subject = f"{self._scope}{self._kind}"
        yield self._watch_path(
            self._collection, f"{subject}List", "watchlist", self._scope_parameters
        )
        if self._scope:
            yield self._watch_path(plural, f"{self._kind}ListForAllNamespaces", "watchlist", ())
        with_name = (parameters.NAME, *self._scope_parameters)
        yield self._watch_path(self._collection + "/{name}", subject, "watch", with_name)

    def _watch_path(
        self, path: str, id_suffix: str, action: str, path_parameters: tuple[Parameter, ...]
    ) -> Path:
        watch_path = self._path("watch/" + path, *path_parameters, *parameters.LISTING)
        operation = Operation(
            method="get",
            id=f"watch{self._group_id}{id_suffix}",
            action=action,
            description=f"Watch {self._kind} objects. Deprecated: use watch=true.",
            tag=self._tag,
            group_version_kind=_group_version_kind(self._resource_type.type),
            response=self._scheme.types["meta.v1.WatchEvent"],
            can_watch=True,
            is_deprecated=True,
        )
        watch_path.operations.append(operation)
        return watch_path

    def _subresource_paths(self, name: str, subresource: Subresource) -> Iterator[Path]:
        path = f"{self._collection}/{{name}}/{name}"
        suffix = name[:1].upper() + name[1:]
        path_parameters = (parameters.NAME, *self._scope_parameters)
        group_version_kind = (subresource.group, subresource.version, subresource.kind)
        type_ = self._scheme.kind(*group_version_kind)
        if name in STREAMS:
            options = tuple(parameters.of_options(type_)) if type_ is not None else ()
            methods = _PROXY_METHODS if name == "proxy" else _STREAM_METHODS
            yield self._connect_path(
                path,
                methods,
                name,
                suffix=suffix,
                group_version_kind=group_version_kind,
                path_parameters=(*path_parameters, *options),
            )
            if name == "proxy":
                with_path = (*path_parameters, parameters.PATH, *options)
                path += "/{path}"
                yield self._connect_path(
                    path,
                    methods,
                    name,
                    suffix=suffix + "WithPath",
                    group_version_kind=group_version_kind,
                    path_parameters=with_path,
                )
            return
        subresource_path = self._path(path, *path_parameters)
        for verb in subresource.verbs:
            operation = self._verb_operation(verb, self._scope, suffix, type_, group_version_kind)
            subresource_path.operations.append(
                self._log_operation(operation) if name == "log" else operation
            )
        yield subresource_path

    def _log_operation(self, operation: Operation) -> Operation:
        options = self._scheme.types["core.v1.PodLogOptions"]
        return Operation(
            method="get",
            id=operation.id,
            action="get",
            description=f"Read the log of one {self._kind}.",
            tag=self._tag,
            group_version_kind=_group_version_kind(self._resource_type.type),
            parameters=tuple(
                option for option in parameters.of_options(options) if option.name != "pretty"
            ),
        )

    def _connect_path(
        self,
        path: str,
        methods: Sequence[str],
        name: str,
        suffix: str,
        group_version_kind: tuple[str, str, str],
        path_parameters: tuple[Parameter, ...],
    ) -> Path:
        """Return the path of a streaming subresource, with one operation for each HTTP method."""
        operations = [
            Operation(
                method=method,
                id=f"connect{self._group_id}{method.title()}{self._scope}{self._kind}{suffix}",
                action="connect",
                description=f"Connect to the {name} subresource of one {self._kind}.",
                tag=self._tag,
                group_version_kind=group_version_kind,
            )
            for method in methods
        ]
        return Path(path=self._root + path, parameters=path_parameters, operations=operations)

    def _verb_operation(
        self,
        verb: str,
        scope: str,
        suffix: str = "",
        type_: Type | None = None,
        group_version_kind: tuple[str, str, str] | None = None,
    ) -> Operation:
        """Return the operation of a verb.

        `scope` is "Namespaced" or "". `suffix` ends the operation's ID: "ForAllNamespaces", or a
        subresource such as "Scale". For a subresource, `type_` is its schema.
        """
        verb_spec = _VERBS[verb]
        object_type = type_ or self._resource_type.type
        is_subresource = suffix and suffix != "ForAllNamespaces"
        subresource_phrase = f" the {suffix.lower()} subresource of" if is_subresource else ""
        return Operation(
            method=verb_spec.method,
            id=f"{verb_spec.id_prefix.format(group=self._group_id)}{scope}{self._kind}{suffix}",
            action=verb_spec.action,
            description=verb_spec.description.format(
                subresource=subresource_phrase, kind=self._kind
            ),
            tag=self._tag,
            group_version_kind=group_version_kind or _group_version_kind(self._resource_type.type),
            body=self._body(verb, object_type),
            is_body_required="delete" not in verb,
            response=self._response(verb, object_type),
            codes=verb_spec.codes,
            parameters=verb_spec.parameters,
            can_watch=verb == "list" and "watch" in self._resource_type.verbs,
        )

    def _body(self, verb: str, type_: Type) -> Type | None:
        if verb in ("create", "update"):
            return type_
        return self._scheme.types["meta.v1.DeleteOptions"] if "delete" in verb else None

    def _response(self, verb: str, type_: Type) -> Type | None:
        resource = self._resource_type.resource
        if verb == "list":
            list_type = self._scheme.kind(
                resource.group, resource.version, self._resource_type.list_kind
            )
            return list_type or type_
        if verb == "deletecollection":
            return self._scheme.types["meta.v1.Status"]
        if verb == "delete" and resource.plural not in _RETURNED_ON_DELETE:
            return self._scheme.types["meta.v1.Status"]
        return type_

    def _path(self, path: str, *path_parameters: Parameter) -> Path:
        shared = (*path_parameters, parameters.PRETTY)
        return Path(path=self._root + path, parameters=shared)


@dataclass(frozen=True, slots=True)
class _Verb:
    """How one verb of the Kubernetes API appears in OpenAPI."""

    method: str
    action: str
    id_prefix: str
    description: str
    codes: tuple[int, ...] = (200,)
    parameters: tuple[Parameter, ...] = ()


_COLLECTION_VERBS: Final[Mapping[str, _Verb]] = {
    "list": _Verb(
        method="get",
        action="list",
        id_prefix="list{group}",
        description="List or watch{subresource} {kind} objects.",
        parameters=parameters.LISTING,
    ),
    "create": _Verb(
        method="post",
        action="post",
        id_prefix="create{group}",
        description="Create{subresource} one {kind}.",
        codes=(200, 201, 202),
        parameters=parameters.CREATING,
    ),
    "deletecollection": _Verb(
        method="delete",
        action="deletecollection",
        id_prefix="delete{group}Collection",
        description="Delete{subresource} matching {kind} objects.",
        parameters=parameters.DELETING_MANY,
    ),
}
_OBJECT_VERBS: Final[Mapping[str, _Verb]] = {
    "get": _Verb(
        method="get",
        action="get",
        id_prefix="read{group}",
        description="Read{subresource} one {kind}.",
    ),
    "update": _Verb(
        method="put",
        action="put",
        id_prefix="replace{group}",
        description="Replace{subresource} one {kind}.",
        codes=(200, 201),
        parameters=parameters.CREATING,
    ),
    "patch": _Verb(
        method="patch",
        action="patch",
        id_prefix="patch{group}",
        description="Patch{subresource} one {kind}.",
        codes=(200, 201),
        parameters=parameters.PATCHING,
    ),
    "delete": _Verb(
        method="delete",
        action="delete",
        id_prefix="delete{group}",
        description="Delete{subresource} one {kind}.",
        codes=(200, 202),
        parameters=parameters.DELETING,
    ),
}
_VERBS: Final = {**_COLLECTION_VERBS, **_OBJECT_VERBS}


def _group_version_kind(type_: Type) -> tuple[str, str, str]:
    return type_.group, type_.version, type_.short_name
