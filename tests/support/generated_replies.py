"""Variants of a valid JSON reply, and an HTTPS server that sends them."""

import copy
import json
import ssl
from collections.abc import Callable, Iterator
from random import Random
from typing import Any

from .http_server import Handler, HttpServer

Path = tuple[str | int, ...]
Edit = tuple[Path, str]

EDITS = ("null", "absent", "upper", "unknown", "{}", "[]", '""', '"x"', "7", "1.5", "true")
"""`upper` changes a key's case, and `unknown` adds a field; the others but `absent` are JSON."""


def edits(template: Any, seed: int, pairs: int = 0) -> list[tuple[Edit, ...]]:
    """Return no edit, every edit of every value, and some pairs of the harmless kinds."""
    singles = [(path, edit) for path in _paths(template) for edit in EDITS]
    harmless = [each for each in singles if each[1] in EDITS[:4]]
    rng = Random(seed)
    combined = [tuple(rng.sample(harmless, 2)) for _ in range(pairs)]
    return [(), *((each,) for each in singles), *combined]


def edited(template: Any, changes: tuple[Edit, ...]) -> Any:
    holder = [copy.deepcopy(template)]
    for path, edit in sorted(changes, key=lambda each: each[0], reverse=True):  # children first
        *parents, key = (0, *path)
        node: Any = holder
        for part in parents:
            node = node[part]
        if key not in (node if isinstance(node, dict) else range(len(node))):
            continue
        if edit == "absent":
            del node[key]
        elif edit == "upper":
            if isinstance(key, str):
                node[key.upper()] = node.pop(key)
        elif edit == "unknown":
            if isinstance(node[key], dict):
                node[key]["future"] = {"field": [None, 1]}
        else:
            node[key] = json.loads(edit)
    return holder[0] if holder else {}


def _paths(value: Any, path: Path = ()) -> Iterator[Path]:
    yield path
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            yield from _paths(value[key], (*path, key))


class Peer(HttpServer):
    """Its `routes` map a path to a function from the request body to the reply."""

    def __init__(self, tls: ssl.SSLContext | None) -> None:
        super().__init__(_Handler)
        self.tls = tls
        """The context for new connections."""
        self.keeps_alive = True
        self.routes: dict[str, Callable[[Any], Any]] = {}


class _Handler(Handler):
    owner: Peer
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    timeout = 600  # closing an idle connection would race with its reuse

    def setup(self) -> None:
        if tls := self.owner.tls:
            self.request = tls.wrap_socket(
                self.request, server_side=True, do_handshake_on_connect=False
            )
        super().setup()

    def finish(self) -> None:
        super().finish()
        self.request.close()

    def do_POST(self) -> None:
        raw = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        route = self.owner.routes.get(self.path.partition("?")[0])
        body = json.dumps(route(json.loads(raw or "null"))).encode() if route else b""
        self.send_response(200 if route else 404)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        if not self.owner.keeps_alive:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST
