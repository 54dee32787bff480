"""The soak test's image registry, whose layer downloads fail on demand."""

import os

from tests.support.http_server import Handler, HttpServer
from tests.support.image_layers import Entry, busybox, digest_of, image, layer, link
from tests.support.image_registry import ImageRegistry

CUT = "cut"
FAULTS = ("503", "429", CUT)
LAYER_BYTES = 16 << 10


class FailingRegistry(HttpServer):
    """A blob store, to which a registry redirects downloads. Both run as one context manager."""

    def __init__(self) -> None:
        super().__init__(_Handler)
        self.registry = ImageRegistry()
        self.registry.blob_redirect_url = f"http://127.0.0.1:{self.port}"
        self.faults: dict[str, list[str]] = {}
        """The faults of the next downloads, by digest."""

    def __enter__(self) -> FailingRegistry:
        self.registry.__enter__()
        return super().__enter__()

    def __exit__(self, *error: object) -> None:
        self.registry.__exit__(None, None, None)
        super().__exit__(None, None, None)

    def add_shell(self) -> str:
        """Add the image that the others build on; return its reference."""
        self._layers = busybox(), layer(link("bin/seq", "busybox"), link("bin/false", "busybox"))
        self._shell = image(*self._layers, Env=["PATH=/bin"], Cmd=["true"])
        return self.registry.add("soak/shell:1", self._shell)

    def add_failing(self, times: int) -> str:
        """Add an image with a new layer for each fault, which fails `times`; return its name."""
        layers = [layer(Entry(fault, os.urandom(LAYER_BYTES))) for fault in FAULTS]
        blobs = image(*layers).blobs
        self.faults = {
            digest_of(blob): [fault] * times for blob, fault in zip(blobs, FAULTS, strict=True)
        }
        packed = (*self._shell.blobs, *blobs)
        new = image(*self._layers, *layers, packed=packed, Env=["PATH=/bin"])
        return self.registry.add(f"soak/failing:{os.urandom(6).hex()}", new)


class _Handler(Handler):
    owner: FailingRegistry

    def do_GET(self) -> None:
        """Serve a blob, or its next fault."""
        digest = self.path.partition("?")[0].rpartition("/")[2]
        faults = self.owner.faults.get(digest)
        fault = faults.pop() if faults else ""
        if fault not in ("", CUT):
            self.send_error(int(fault))
            return
        data = self.owner.registry.content[digest]
        start = int(self.headers.get("Range", "0").removeprefix("bytes=").rstrip("-"))
        self.send_response(206 if start else 200)
        self.send_header("Content-Range", f"bytes {start}-{len(data) - 1}/{len(data)}")
        self.send_header("Content-Length", str(len(data) - start))
        self.end_headers()
        self.wfile.write(data[start : len(data) // 2 if fault else None])
