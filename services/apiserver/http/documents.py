"""The non-resource endpoints: discovery, OpenAPI, version, health, metrics and z-pages.

The code for OpenAPI and the z-pages is imported on the first request that needs it.
"""

import os
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.metrics import CONTENT_TYPE as METRICS_TYPE
from pybernetes.formats.platforms import go_architecture
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json

from ..config import Config
from ..core.aggregation.descriptions import GroupVersionDiscovery
from ..core.custom.definition import Definition
from ..core.discovery import Discovery
from ..core.served_resources import ServedResources
from ..wire.messages import JSON_TYPE, Request, Response
from ..wire.negotiate import AGGREGATED, PROTOBUF_TYPE, Form
from ..wire.negotiate import form as negotiate_form
from .health import Health
from .openid import CONFIGURATION, KEYS
from .render import response as render_response
from .static_documents import NO_CACHE, DocumentCache

if TYPE_CHECKING:
    from .openapi import OpenApi

RESOURCE_METRICS_GROUP = "metrics.k8s.io"
_EMULATION_SINCE = 33
"""The first release whose /version names the emulated and the oldest compatible release."""


def version_of(release: Release) -> Json:
    """Return the document at /version."""
    emulation = {
        "emulationMajor": "1",
        "emulationMinor": str(release.minor),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": str(release.minor - 1),
    }
    return {
        "major": "1",
        "minor": str(release.minor),
        **(emulation if release.minor >= _EMULATION_SINCE else {}),
        "gitVersion": release.git_version,
        "gitCommit": "",
        "gitTreeState": "",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "",
        "compiler": "CPython",
        "platform": f"linux/{go_architecture(os.uname().machine)}",
    }


class Documents:
    """Serves the non-resource paths."""

    def __init__(
        self,
        resources: ServedResources,
        health: Health,
        clock: Clock,
        metrics: Callable[[], Awaitable[bytes]],
        targets: Callable[[], bytes],
        config: Config,
    ) -> None:
        """`metrics` and `targets` render `/metrics` and `/metrics/targets`."""
        self.health = health
        self._served = resources
        self._version = version_of(resources.release)
        self._discovery = Discovery(
            served
            for served in resources.all()
            if config.resource_metrics_discovery or served.resource.group != RESOURCE_METRICS_GROUP
        )
        self._clock = clock
        self._started_at = clock.now()
        self._config = config
        self._server_address = f"{config.advertise_address}:{config.advertise_port}"
        self._render_metrics = metrics
        self._render_targets = targets
        self._cache = DocumentCache()
        self.swaggers: Callable[[], Awaitable[Mapping[str, Json]]] = _no_swaggers
        """Fetches the OpenAPI v2 documents of extension API servers.

        The aggregation controller replaces this default, which returns none.
        """
        resources.custom.listeners.append(self._on_crd_change)

    def _on_crd_change(self, before: Definition | None, after: Definition | None) -> None:
        """Update discovery after a CRD change.

        `adds` is false for a CRD that names a built-in resource. Such a CRD is ignored.
        """
        for definition in (before, after):
            if definition is not None and self._served.adds(definition):
                self._discovery.remove(definition.group, definition.names.plural)
        if after is not None and self._served.adds(after):
            self._discovery.add(self._served.custom.discoverable(after))
        self._cache.clear()

    def describe(self, name: str, discovery: GroupVersionDiscovery | None) -> None:
        """Update discovery for an APIService; None removes it."""
        self._discovery.describe(name, discovery)
        self._cache.clear()
        if "_openapi" in vars(self):  # skip if OpenAPI is not loaded yet
            self._openapi.forget_index()

    async def respond(self, request: Request) -> Response | None:
        """Return the document at a path; None if there is none."""
        parts = request.path.strip("/").split("/")
        match parts:
            case [""]:
                return self._json_response("/", self._root_document, request)
            case ["version"]:
                return self._json_response("/version", lambda: self._version, request)
            case ["metrics"]:
                return Response(200, await self._render_metrics(), METRICS_TYPE, (NO_CACHE,))
            case ["metrics", "targets"]:
                return Response(200, self._render_targets(), JSON_TYPE, (NO_CACHE,))
            case ["metrics", "slis"]:
                return Response(200, await self.health.slis(), METRICS_TYPE, (NO_CACHE,))
            case ["livez" | "readyz" | "healthz", *_]:
                return await self.health.respond(request.path, request)
            case ["statusz" | "flagz" as page]:
                return self._zpage(page, request.header("accept"))
            case ["api" | "apis" as api_root]:
                return self._discovery_root_response(api_root, request)
            case ["api", version]:
                return self._resource_list_response("", version, request)
            case ["apis", group]:
                return self._group_response(group, request)
            case ["apis", group, version]:
                return self._resource_list_response(group, version, request)
            case ["openapi", *rest]:
                swaggers = await self.swaggers() if rest == ["v2"] else {}
                return await self._openapi.respond(rest, request, swaggers)
        return None

    @cached_property
    def _openapi(self) -> "OpenApi":
        from .openapi import OpenApi

        return OpenApi(self._served, self._clock, self._discovery.schemas)

    def _zpage(self, page: str, accept: str) -> Response:
        from . import zpages

        if page == "flagz":
            return zpages.flagz(accept, self._config)
        return zpages.statusz(
            accept, self._version, self._started_at, self._clock.now(), self._paths()
        )

    def _discovery_root_response(self, api_root: str, request: Request) -> Response:
        """Return `/api` or `/apis`: aggregated discovery if the client accepts it."""
        negotiated = negotiate_form(request.header("accept"), AGGREGATED)
        wants_aggregated = bool(negotiated.convert)  # `as=APIGroupDiscoveryList` in Accept
        if wants_aggregated:
            version = negotiated.version
            build = (
                self._discovery.aggregated_legacy
                if api_root == "api"
                else self._discovery.aggregated
            )
            content_type = (
                f"{negotiated.media_type};g=apidiscovery.k8s.io;v={version};as={AGGREGATED}"
            )
            document = self._cache.get(
                f"{api_root} {content_type}",
                lambda: _encode(build(version), negotiated),
                content_type,
            )
            return document.respond(request, Vary="Accept", Cache_Control="public")
        if api_root == "api":
            return self._legacy_response(
                "/api", lambda: self._discovery.legacy_versions(self._server_address), request
            )
        return self._legacy_response("/apis", self._discovery.group_list, request)

    def _group_response(self, group: str, request: Request) -> Response | None:
        document = self._discovery.group(group)
        if document is None:
            return None
        return self._legacy_response(f"/apis/{group}", lambda: document, request)

    def _resource_list_response(
        self, group: str, version: str, request: Request
    ) -> Response | None:
        document = self._discovery.resource_list(group, version)
        if document is None:
            return None
        return self._legacy_response(f"/apis/{group}/{version}", lambda: document, request)

    def _legacy_response(self, path: str, build: Callable[[], Json], request: Request) -> Response:
        """Return a legacy (unaggregated) discovery document in the negotiated format."""
        negotiated = negotiate_form(request.header("accept"), AGGREGATED)
        document = self._cache.get(
            f"{path} {negotiated}",
            lambda: _encode(build(), negotiated),
            negotiated.media_type,
        )
        return document.respond(request, Vary="Accept")

    def _json_response(self, path: str, build: Callable[[], Json], request: Request) -> Response:
        """Return a JSON document, ignoring the Accept header."""
        return self._cache.get(path, lambda: orjson.dumps(build()), JSON_TYPE).respond(request)

    def _root_document(self) -> Json:
        return {"paths": sorted(set(self._paths()))}

    def _paths(self) -> Iterator[str]:
        """Yield the non-resource paths that `/` lists, some of them repeatedly."""
        from pybernetes.schema.openapi_operations import root as root_path

        yield from ("/api", "/apis", "/metrics", "/openapi/v2", "/openapi/v3", "/version")
        yield from (CONFIGURATION, KEYS, "/metrics/slis", "/flagz", "/statusz")
        for group, version in self._served.group_versions():
            # For example, /apis/apps/v1 and /apis/apps.
            yield f"/{root_path(group, version)}"
            yield f"/{root_path(group)}"
        for endpoint, checks in self.health.checks.items():
            yield f"/{endpoint}"
            yield from (f"/{endpoint}/{check}" for check in checks)


async def _no_swaggers() -> Mapping[str, Json]:
    return {}


def _encode(document: Json, negotiated: Form) -> bytes:
    """Encode a document. APIVersions has no apiVersion in JSON, but protobuf needs one."""
    if negotiated.media_type == PROTOBUF_TYPE:
        document = {"apiVersion": "v1", **document}
    encoded = render_response(orjson.dumps(document), negotiated)
    assert isinstance(encoded.body, bytes)
    assert encoded.content_type == negotiated.media_type
    return encoded.body
