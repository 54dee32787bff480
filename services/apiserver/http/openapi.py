"""Serves /openapi/v2 and /openapi/v3.

v2 is one document. v3 is an index, and one document for each group version, which is known by its
*root path*, such as `apis/apps/v1`. A document is built when its bytes are first read, which is
slow and so happens in a thread. It is then cached until a CRD changes.

A `Document` holds lazily computed bytes: `raw`, `compressed`, and their hash `digest`. An
`_Encodings` is the pair of `Document`s, JSON and protobuf, for the same content.

Source: Kubernetes staging/src/k8s.io/kube-openapi/pkg/handler and pkg/handler3.
"""

import asyncio
from collections.abc import Callable, Mapping
from datetime import timedelta
from functools import partial

import orjson

from pybernetes.component.clock import Clock
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import NotAcceptable
from pybernetes.machinery.resource import Json
from pybernetes.primitives.cached import cached_property
from pybernetes.schema import openapi, openapi_v2, openapi_wire
from pybernetes.schema.openapi_operations import root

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
        self, served: ServedResources, clock: Clock, external: Callable[[], Mapping[str, str]]
    ) -> None:
        """`external` returns the schema URLs of extension API servers, by root path."""
        self._served = served
        self._external = external
        self._scheme = served.scheme
        self._clock = clock
        self._custom: dict[str, _Encodings] = {}
        """Documents of group versions with custom resources, by root path."""
        self._merge_cache: tuple[_Encodings, Mapping[str, Json], _Encodings] | None = None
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
                    self._custom.pop(root(definition.group, version.name), None)

    async def respond(
        self, parts: list[str], request: Request, swaggers: Mapping[str, Json]
    ) -> Response | None:
        """Return the document at `/openapi/<parts>`; None if there is none.

        `swaggers` are the `/openapi/v2` documents of extension API servers, by root path.
        """
        match parts:
            case ["v2"]:
                document = self._merged_v2(swaggers).negotiated(request)
                # Reading these properties computes and caches them, so that `respond` does not
                # block.
                await asyncio.to_thread(lambda: (document.raw, document.compressed))
                return document.respond(request, Vary="Accept")
            case ["v3"]:
                await asyncio.to_thread(lambda: self._index.raw)
                return self._index.respond(request)
            case ["v3", *rest]:
                return await self._respond_v3("/".join(rest), request)
        return None

    def _merged_v2(self, swaggers: Mapping[str, Json]) -> "_Encodings":
        """Return the merged OpenAPI v2 document, rebuilt when any input changes."""
        if not swaggers:
            return self._v2_document
        local = self._v2_document
        if self._merge_cache is not None:
            cached_local, cached_swaggers, combined = self._merge_cache
            if cached_local is local and cached_swaggers == swaggers:
                return combined
        combined = _Encodings(lambda: merged(orjson.loads(local.json.raw), swaggers), "v2")
        self._merge_cache = local, dict(swaggers), combined
        return combined

    async def _respond_v3(self, name: str, request: Request) -> Response | None:
        """Serve one v3 document; None if there is none. An outdated hash is redirected."""
        encodings = self._v3_documents.get(name)
        if encodings is None:
            return None
        document = encodings.negotiated(request)
        # As for v2, fill the cached properties in a thread.
        await asyncio.to_thread(lambda: (document.raw, encodings.json.digest))
        digest = request.query.text("hash")
        if not digest:
            return document.respond(request, Vary="Accept")
        if digest != encodings.json.digest:
            location = f"/openapi/v3/{name}?hash={encodings.json.digest}"
            return Response(301, b"", JSON_TYPE, (("Location", location),))
        # The URL contains the content hash, so the response is immutable.
        response = document.respond(request, Vary="Accept", Cache_Control="public, immutable")
        expires = ("Expires", timestamps.format_http(self._clock.now() + CACHE_LIFETIME))
        return Response(
            response.status, response.body, response.content_type, (*response.headers, expires)
        )

    @cached_property
    def _v2_document(self) -> "_Encodings":
        custom_resources = list(custom_documents.resources(self._served))
        if not custom_resources:
            return self._lazy_encodings(partial(openapi_v2.document, self._scheme), "v2")
        full_scheme = partial(custom_documents.scheme_with, self._scheme, custom_resources)
        return self._lazy_encodings(lambda: openapi_v2.document(full_scheme()), "v2")

    @cached_property
    def _v3_documents(self) -> Mapping[str, "_Encodings"]:
        documents = dict(self._built_in_v3)
        for (group, version), custom_resources in custom_documents.by_version(self._served).items():
            name = root(group, version)
            if name not in self._custom:
                make = partial(
                    custom_documents.document, self._scheme, custom_resources, group, version
                )
                self._custom[name] = self._lazy_encodings(
                    make, "v3", custom_documents.digest(custom_resources)
                )
            documents[name] = self._custom[name]
        return documents

    @cached_property
    def _built_in_v3(self) -> Mapping[str, "_Encodings"]:
        makers = openapi.documents(self._scheme)
        return {name: self._lazy_encodings(make, "v3") for name, make in makers.items()}

    @cached_property
    def _index(self) -> Document:
        return Document(
            lambda: orjson.dumps(openapi.index(self._hashes(), self._external())), JSON_TYPE
        )

    def _lazy_encodings(
        self, make: Callable[[], Json], version: str, digest: str = ""
    ) -> "_Encodings":
        """Return a lazily built document, adapted to the emulated release."""
        return _Encodings(lambda: revised(make(), self._served.release), version, digest)

    def _hashes(self) -> Mapping[str, str]:
        return {name: encodings.json.digest for name, encodings in self._v3_documents.items()}


class _Encodings:
    """An OpenAPI document in both JSON and protobuf."""

    def __init__(self, make: Callable[[], Json], version: str, digest: str = "") -> None:
        self._wire_types = openapi_wire.MEDIA_TYPES[version]
        self.json = Document(lambda: orjson.dumps(make()), JSON_TYPE, digest)
        self.wire = Document(lambda: openapi_wire.encode(make()), self._wire_types[0])

    def negotiated(self, request: Request) -> Document:
        """Return the encoding that the client prefers. Raises NotAcceptable."""
        for media_type, _ in accepted(request.header("accept") or "*/*"):
            if media_type in _JSON_RANGES:
                return self.json
            if media_type in self._wire_types:
                return self.wire
        media_types = f"{JSON_TYPE}, {self._wire_types[0]}"
        raise NotAcceptable(f"only the following media types are accepted: {media_types}")
