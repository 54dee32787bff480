"""Invalid values that a careless or hostile client might send."""

import json
from random import Random
from typing import Any, Final

NAMES: Final = ("one", "two", "three", "web", "kube-root-ca.crt", "default")
"""A small pool of names, so that requests operate on the same objects."""

NAMESPACES: Final = ("fuzz", "fuzz", "fuzz", "default", "none-such")

TEXTS: Final = (
    "",
    " ",
    "a",
    "\0",
    "a\nb",
    "\u202e",
    "é",
    "☃",
    "\U0001f4a9",
    "%00",
    "%zz",
    "../..",
    "/",
    *("a" * 64, "a" * 254, "x" * 5_000, "A_b", "-a", "a-", "a.b", ".", "..", "*", "null", "true"),
    *("0", "-1", "1e400", "NaN", "9" * 40, "1Gi", "10m", "100%", "-5%", "0x10", "1_000", "+1"),
    "2026-01-31T12:00:00Z",
    "9999-99-99T00:00:00Z",
    "0001-01-01T00:00:00Z",
    "10.96.0.10",
    "::1",
    "All",
    "Strict",
    "Foreground",
    "Orphan",
    "v1",
    "apps/v1",
    "Pod",
    "ClusterIP",
    "None",
    "a=b",
    "a in (b,c)",
    "a notin (",
    "!a",
    "a==b,c!=d",
    "metadata.name=one",
    "spec.nodeName=x",
    "metadata.name!=one,status.phase=Running",
    "=",
    ",",
    "a=b,,c",
    "'; DROP TABLE pods; --",
)
NUMBERS: Final = (
    0,
    1,
    -1,
    2,
    80,
    443,
    65_535,
    65_536,
    2**31 - 1,
    2**31,
    -(2**31) - 1,
    2**53,
    2**53 + 1,
    2**63 - 1,
    2**63,
    -(2**63),
    0.5,
    -0.0,
    1e308,
    10**400,
)
VALID_NUMBERS: Final = ("0", "1", "2", "500")
MAPS: Final[tuple[Any, ...]] = (
    {},
    {"": ""},
    {"a": None},
    {"$patch": "delete"},
    {"$patch": "replace"},
    {"$patch": 3},
    {"$retainKeys": ["a"]},
    {"$setElementOrder/containers": [{"name": "a"}]},
    {"$deleteFromPrimitiveList/finalizers": ["a"]},
    {"matchLabels": {"a": "b"}},
    {"x/y": "z"},
)
LISTS: Final[tuple[Any, ...]] = ([], [None], [[]], [{}], ["a", "a"], [1, "a", None, {}])
ACCEPTED: Final = (
    "application/json",
    "*/*",
    "",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json",
    "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io",
    "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io,*/*;q=0.1",
    "application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io,application/json",
    "application/json;stream=watch,application/vnd.kubernetes.protobuf;stream=watch",
    "text/html",
    "application/json;q=0",
    "q=;;,,=",
    "application/json;as=Nonsense",
    "é/☃",
    "application/json;as=Table;v=v9;g=meta.k8s.io",
)
CONTENT_TYPES: Final = (
    "application/json",
    "application/yaml",
    "application/vnd.kubernetes.protobuf",
    "",
    "text/html",
    "application/json; charset=utf-8",
    "application/json;;=",
    "application/octet-stream",
)
PATCH_TYPES: Final = (
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
    "application/json",
    "application/apply-patch+cbor",
)
_LAUGHS: Final = b"a0: &a0 [x,x,x,x,x,x,x,x,x]\n" + b"".join(
    b"a%d: &a%d [%b]\n" % (level, level, b",".join([b"*a%d" % (level - 1)] * 9))
    for level in range(1, 10)
)
"""A "billion laughs" YAML document."""


def _nested(start: bytes, middle: bytes, end: bytes, depth: int) -> bytes:
    """Return a ControllerRevision with deeply nested, schemaless `data`."""
    return b'{"revision":1,"data":%b}' % (start * depth + middle + end * depth)


RAW: Final = (
    b"",
    b"null",
    b"[]",
    b"{}",
    b"0",
    b'"a"',
    b"{",
    b"}",
    b"\xff\xfe",
    b"\0",
    b"k8s\0",
    b"k8s",
    b'{"a":1,"a":2}',
    b"[" * 100_000,
    b'{"a":' * 50_000,
    b"NaN",
    b'{"kind":"Pod"}',
    b"- - -",
    b'"\\ud800"',
    b'{"metadata":{"name":"\\ud800"}}',
    b"a: &a [*a]",
    b"!!python/none x",
    b"?",
    b"---\n---\n",
    b"{a: b",
    b"k8s\0" + b"\xff" * 50,
    b"k8s\0\x12\x80",
    b"\x80" * 30,
    b'{"metadata":{"labels":{"a":1e999}}}',
    b"a: 2026-01-31\n",
    b"1: 2\n",
    b"a: .inf\n",
    _LAUGHS,
    _nested(b'{"a":', b"1", b"}", 200),
    _nested(b'{"a":', b"1", b"}", 300),
    _nested(b"[", b"", b"]", 900),
    _nested(b"{a: ", b"1", b"}", 240),
)


def any_value(random: Random, depth: int = 0) -> Any:
    """Return a random JSON value; 10**400 represents an out-of-range number."""
    roll = random.random()
    if roll < 0.35:
        return random.choice(TEXTS)
    if roll < 0.55:
        return random.choice(NUMBERS)
    if roll < 0.65:
        return random.choice((True, False, None))
    if roll < 0.8 or depth > 3:
        return json.loads(json.dumps(random.choice((*MAPS, *LISTS))))
    if roll < 0.9:
        return {random.choice(TEXTS): any_value(random, depth + 1) for _ in range(3)}
    return [any_value(random, depth + 1) for _ in range(random.randint(0, 4))]
