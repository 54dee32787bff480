"""The OpenAPI paths of discovery: versions, groups, resources and the server version."""

from .openapi_operations import Operation, Path, names, root
from .openapi_schemas import VERSION_INFO
from .scheme import Scheme
from .types import Type


def overview(scheme: Scheme) -> list[Path]:
    """Return the paths of discovery, sorted."""
    types = scheme.types
    discovery_paths = [
        _path("/api/", "getCoreAPIVersions", "core", types["meta.v1.APIVersions"]),
        _path("/apis/", "getAPIVersions", "apis", types["meta.v1.APIGroupList"]),
        _path("/version/", "getCodeVersion", "version", None),
    ]
    groups = {group for group, _ in scheme.group_versions() if group}
    for group in groups:
        name, tag = names(group)  # such as "Apps" and "apps"
        url_path = f"/{root(group)}/"  # such as /apis/apps/
        discovery_paths.append(
            _path(url_path, f"get{name}APIGroup", tag, types["meta.v1.APIGroup"])
        )
    for group, version in scheme.group_versions():
        name, tag = names(group, version)
        url_path = f"/{root(group, version)}/"
        response = types["meta.v1.APIResourceList"]
        discovery_paths.append(_path(url_path, f"get{name}APIResources", tag, response))
    return sorted(discovery_paths, key=lambda path: path.path)


def _path(path: str, id: str, tag: str, response: Type | None) -> Path:
    """Return a path with one GET operation, whose operation ID is `id`.

    `response` is None only for /version/. That response has no `Type`, so `untyped` names its
    schema.
    """
    operation = Operation(
        method="get",
        id=id,
        action="",
        description="Read discovery information." if response else "Read the server version.",
        tag=tag,
        group_version_kind=None,
        response=response,
        untyped="" if response else VERSION_INFO,
    )
    return Path(path=path, parameters=(), operations=[operation])
