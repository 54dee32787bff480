"""Fuzzed requests to every path that an API server describes, most of them almost valid."""

import json
from collections.abc import Iterator, Mapping
from random import Random
from typing import Final
from urllib.parse import quote, urlencode

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import Scheme
from pybernetes.schema.types import Type

from . import bodies, definition
from .values import ACCEPTED, CONTENT_TYPES, NAMES, NAMESPACES, TEXTS, VALID_NUMBERS

CUSTOM_WEIGHT: Final = 10
"""The sampling weight of the custom resource, whose schema is handled by separate code."""

METHODS: Final = ("get", "put", "post", "delete", "patch", "head", "options")
WATCH_S: Final = "1"
"""The timeoutSeconds of every watch."""

_STREAMS: Final = ("/exec", "/attach", "/portforward")
_NAMELESS: Final = "authorization.k8s.io"
_EXCLUDED: Final = ("/apis/networking.k8s.io/v1/servicecidrs", "delete")
"""Paths that are never fuzzed: without a ServiceCIDR no Service could be created."""


@dataclass(frozen=True, slots=True)
class FuzzedRequest:
    """One fuzzed request."""

    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes | None

    def __str__(self) -> str:
        return f"{self.method} {self.target} {dict(self.headers)} {self.body!r}"


class Operations:
    """The operations of an OpenAPI v2 document."""

    def __init__(self, document: Json, scheme: Scheme) -> None:
        self._scheme = scheme
        self._shared: Json = document.get("parameters", {})
        self._operations: list[tuple[str, str, Json, list[Json]]] = []
        for path, item in sorted(document["paths"].items()):
            common = item.get("parameters", [])
            for method in METHODS:
                if method in item and (path, method) != _EXCLUDED:
                    operation = item[method]
                    declared = [*common, *operation.get("parameters", [])]
                    entry = (path, method, operation, self._resolved(declared))
                    times = CUSTOM_WEIGHT if definition.GROUP in path else 1
                    self._operations += [entry] * times

    def __len__(self) -> int:
        return len(self._operations)

    def _resolved(self, parameters: list[Json]) -> list[Json]:
        return [
            self._shared[each["$ref"].rsplit("/", 1)[1]] if "$ref" in each else each
            for each in parameters
        ]

    def valid(self) -> Iterator[FuzzedRequest]:
        """Yield creates of valid objects of every kind, as targets for later requests."""
        for path, method, operation, _ in self._operations:
            type_ = self._type(operation)
            if method != "post" or operation["x-kubernetes-action"] != "post" or "{name}" in path:
                continue
            example = bodies.valid(type_) if type_ is not None else None
            if example is not None and type_ is not None:
                for name in NAMES[:3]:
                    if type_.group != _NAMELESS:
                        example["metadata"] = {**example.get("metadata", {}), "name": name}
                    target = path.replace("{namespace}", NAMESPACES[0])
                    headers = {"Content-Type": "application/json"}
                    yield FuzzedRequest("POST", target, headers, json.dumps(example).encode())

    def draw(self, random: Random) -> FuzzedRequest:
        """Return a random request, biased towards writes."""
        drawn = random.choices(self._operations, k=4)
        path, method, operation, parameters = next(
            (each for each in drawn if each[1] in ("post", "put", "patch")), drawn[0]
        )
        if "/watch/" in path and random.random() < 0.9:  # each watch takes a second
            path, method, operation, parameters = drawn[-1]
        type_ = self._type(operation)
        name = random.choice(NAMES)
        target = self._target(random, path, name) + self._query(random, path, parameters)
        if random.random() < 0.02:
            method = random.choice((*METHODS, "trace", "brew"))
        headers = {"Accept": random.choice(ACCEPTED) if random.random() < 0.25 else "*/*"}
        if random.random() < 0.1:
            headers["Accept-Encoding"] = random.choice(("gzip", "gzip;q=0", "br, é"))
        raw: bytes | None = None
        if method == "patch" and type_ is not None:
            headers["Content-Type"], raw = bodies.patch(random, type_, name)
        elif method in ("post", "put") and type_ is not None:
            content_type = random.choice(CONTENT_TYPES[:3])
            raw = bodies.body(random, type_, name, content_type)
            if random.random() < 0.05:
                content_type = random.choice(CONTENT_TYPES)
            headers["Content-Type"] = content_type
        elif method == "delete" and random.random() < 0.3:
            options = self._scheme.types["meta.v1.DeleteOptions"]
            headers["Content-Type"] = random.choice(CONTENT_TYPES[:3])
            raw = bodies.body(random, options, name, headers["Content-Type"])
        encoded_headers = {key: _header(value) for key, value in headers.items() if value}
        return FuzzedRequest(method.upper(), target, encoded_headers, raw)

    def _type(self, operation: Json) -> Type | None:
        kind = operation.get("x-kubernetes-group-version-kind")
        if kind is None:
            return None
        if kind["group"] == definition.GROUP:
            return definition.TYPES[kind["version"]]
        return self._scheme.kind(kind["group"], kind["version"], kind["kind"])

    def _target(self, random: Random, path: str, name: str) -> str:
        namespace = random.choice(NAMESPACES)
        if random.random() < 0.03:
            name = random.choice(TEXTS)[:300]
        if random.random() < 0.02:
            namespace = random.choice(TEXTS)[:300]
        if path.startswith("/api/v1/namespaces/{name}"):
            name = random.choice(("two", "three", "none-such", name))
            name = "two" if name == "default" else name
        return (
            path.replace("{name}", quote(name, safe=""))
            .replace("{namespace}", quote(namespace, safe=""))
            .replace("{path}", quote(random.choice(TEXTS)[:300]))
        )

    def _query(self, random: Random, path: str, parameters: list[Json]) -> str:
        pairs = list(self._pairs(random, parameters))
        if any(each["name"] == "timeoutSeconds" for each in parameters):
            pairs = [pair for pair in pairs if pair[0] != "timeoutSeconds"]
            pairs.append(("timeoutSeconds", WATCH_S))
        if path.endswith("/log"):
            pairs = [pair for pair in pairs if pair[0] != "follow"]
        if path.endswith(_STREAMS):
            pairs.append(("command", "true"))
        return f"?{urlencode(pairs)}" if pairs else ""

    def _pairs(self, random: Random, parameters: list[Json]) -> Iterator[tuple[str, str]]:
        for each in parameters:
            probability = 0.01 if each["name"] == "watch" else 0.05
            if each["in"] == "query" and random.random() < probability:
                yield each["name"], _parameter(random, each["type"])
        if random.random() < 0.02:
            yield random.choice(TEXTS)[:100], random.choice(TEXTS)[:2_000]


def _parameter(random: Random, type_: str) -> str:
    if random.random() < 0.5:
        if type_ == "boolean":
            return random.choice(("true", "false", "1", "0", ""))
        if type_ == "integer":
            return random.choice(VALID_NUMBERS)
    return random.choice(TEXTS)[:2_000]


def _header(value: str) -> str:
    """Return the value as latin-1 text, which http.client can send in a header."""
    return value.encode("utf-8").decode("latin-1")
