"""Serves /openapi/v2 and /openapi/v3.

v2 is one document. v3 is an index, and one document for each group version, which is known by its
*root path*, such as `apis/apps/v1`. A document is built when its bytes are first read, which is
slow and so happens in a thread. It is then cached until a CRD changes.

Source: Kubernetes staging/src/k8s.io/kube-openapi/pkg/handler and pkg/handler3.
"""

import asyncio
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import cached_property, partial

import orjson

from pybernetes.component.clock import Clock
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import NotAcceptable
from pybernetes.machinery.resource import Json
from pybernetes.schema import openapi, openapi_v2, openapi_wire
from pybernetes.schema.openapi_operations import root as root_path_of

from ..core.aggregation.swagger import merged
from ..core.custom import documents as custom_documents
from ..core.custom.definition import Definition
from ..core.emulation.openapi import revised
from ..core.served_resources import ServedResources
from ..wire.messages import JSON_TYPE, Request, Response
from ..wire.negotiate import accepted
from .static_documents import Document

CACHE_LIFETIME = timedelta(days=365)
"""How long a client may cache a document requested by its hash."""

_JSON_RANGES = ("*/*", "application/*", JSON_TYPE)


class OpenApi:
    """The OpenAPI documents of all served resources."""

    def __init__(
        self,
        served: ServedResources,
        clock: Clock,
        extension_schema_urls: Callable[[], Mapping[str, str]],
    ) -> None:
        """`extension_schema_urls` returns those of extension API servers, by root path."""
        self._served = served
        self._extension_schema_urls = extension_schema_urls
        self._scheme = served.scheme
        self._clock = clock
        self._custom_v3: dict[str, _Encodings] = {}
        """Documents of group versions with custom resources, by root path."""
        self._last_merge: tuple[_Encodings, Mapping[str, Json], _Encodings] | None = None
        """Cache of our document, the extension servers' documents, and their merge."""
        served.custom.listeners.append(self._on_crd_change)

    def forget_index(self) -> None:
        """Invalidate the v3 index after an extension API server's schemas changed."""
        vars(self).pop("_index", None)  # resets the cached property

    def _on_crd_change(self, before: Definition | None, after: Definition | None) -> None:
        """Invalidate a changed CRD's documents and the combined documents."""
        for cached_property_name in ("_v2_document", "_index", "_v3_documents"):
            vars(self).pop(cached_property_name, None)
        for definition in (before, after):
            if definition is not None:
                for version in definition.versions:
                    self._custom_v3.pop(root_path_of(definition.group, version.name), None)

    async def respond(
        self, parts: list[str], request: Request, swaggers: Mapping[str, Json]
    ) -> Response | None:
        """Return the document at `/openapi/<parts>`; None if there is none.

        `swaggers` are the `/openapi/v2` documents of extension API servers, by root path.
        """
        match parts:
            case ["v2"]:
                document = self._merged_v2(swaggers).negotiated(request)
                await asyncio.to_thread(_build_and_compress, document)
                return document.respond(request, Vary="Accept")
            case ["v3"]:
                await asyncio.to_thread(lambda: self._index.raw)
                return self._index.respond(request)
            case ["v3", *rest]:
                return await self._respond_v3("/".join(rest), request)
        return None

    def _merged_v2(self, swaggers: Mapping[str, Json]) -> _Encodings:
        """Return the merged OpenAPI v2 document, rebuilt when any input changes."""
        if not swaggers:
            return self._v2_document
        local = self._v2_document
        if self._last_merge is not None:
            cached_local, cached_swaggers, combined = self._last_merge
            if cached_local is local and cached_swaggers == swaggers:
                return combined
        combined = _Encodings(lambda: merged(orjson.loads(local.json.raw), swaggers), "v2")
        self._last_merge = local, dict(swaggers), combined
        return combined

    async def _respond_v3(self, root_path: str, request: Request) -> Response | None:
        """Serve one v3 document; None if there is none. An outdated hash is redirected."""
        encodings = self._v3_documents.get(root_path)
        if encodings is None:
            return None
        document = encodings.negotiated(request)
        # As for v2, fill the cached properties in a thread.
        await asyncio.to_thread(lambda: (document.raw, encodings.json.digest))
        requested_hash = request.query.text("hash")
        if not requested_hash:
            return document.respond(request, Vary="Accept")
        if requested_hash != encodings.json.digest:
            location = f"/openapi/v3/{root_path}?hash={encodings.json.digest}"
            return Response(301, b"", JSON_TYPE, (("Location", location),))
        # The URL contains the content hash, so the response is immutable.
        response = document.respond(request, Vary="Accept", Cache_Control="public, immutable")
        expires = ("Expires", timestamps.format_http(self._clock.now() + CACHE_LIFETIME))
        return Response(
            response.status, response.body, response.content_type, (*response.headers, expires)
        )

    @cached_property
    def _v2_document(self) -> _Encodings:
        custom_resources = list(custom_documents.resources(self._served))
        if not custom_resources:
            return self._lazy_encodings(partial(openapi_v2.document, self._scheme), "v2")
        full_scheme = partial(custom_documents.scheme_with, self._scheme, custom_resources)
        return self._lazy_encodings(lambda: openapi_v2.document(full_scheme()), "v2")

    @cached_property
    def _v3_documents(self) -> Mapping[str, _Encodings]:
        documents = dict(self._built_in_v3)
        for (group, version), custom_resources in custom_documents.by_version(self._served).items():
            root_path = root_path_of(group, version)
            if root_path not in self._custom_v3:
                build = partial(
                    custom_documents.document, self._scheme, custom_resources, group, version
                )
                self._custom_v3[root_path] = self._lazy_encodings(
                    build, "v3", custom_documents.digest(custom_resources)
                )
            documents[root_path] = self._custom_v3[root_path]
        return documents

    @cached_property
    def _built_in_v3(self) -> Mapping[str, _Encodings]:
        builders = openapi.documents(self._scheme)
        return {
            root_path: self._lazy_encodings(build, "v3") for root_path, build in builders.items()
        }

    @cached_property
    def _index(self) -> Document:
        return Document(
            lambda: orjson.dumps(openapi.index(self._hashes(), self._extension_schema_urls())),
            JSON_TYPE,
        )

    def _lazy_encodings(
        self, build: Callable[[], Json], openapi_version: str, digest: str = ""
    ) -> _Encodings:
        """Return a lazily built document, adapted to the emulated release."""
        return _Encodings(lambda: revised(build(), self._served.release), openapi_version, digest)

    def _hashes(self) -> Mapping[str, str]:
        return {
            root_path: encodings.json.digest for root_path, encodings in self._v3_documents.items()
        }


def _build_and_compress(document: Document) -> None:
    """Fill a document's cached properties, so that its `respond` does not block."""
    _ = document.raw, document.compressed


class _Encodings:
    """An OpenAPI document in both JSON and protobuf."""

    def __init__(self, build: Callable[[], Json], openapi_version: str, digest: str = "") -> None:
        self._protobuf_types = openapi_wire.MEDIA_TYPES[openapi_version]
        self.json = Document(lambda: orjson.dumps(build()), JSON_TYPE, digest)
        self.protobuf = Document(lambda: openapi_wire.encode(build()), self._protobuf_types[0])

    def negotiated(self, request: Request) -> Document:
        """Return the encoding that the client prefers. Raises NotAcceptable."""
        for media_type, _ in accepted(request.header("accept") or "*/*"):
            if media_type in _JSON_RANGES:
                return self.json
            if media_type in self._protobuf_types:
                return self.protobuf
        media_types = f"{JSON_TYPE}, {self._protobuf_types[0]}"
        raise NotAcceptable(f"only the following media types are accepted: {media_types}")
