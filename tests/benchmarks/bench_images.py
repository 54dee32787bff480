"""Benchmark pulling and unpacking a 150 MB image against `docker pull`, from one registry.

Run: .venv/bin/python tests/benchmarks/bench_images.py    (as root, with Docker; takes about 40 s)

The image is built from this machine's files. The two alternate to share the same noise.
"""

import gzip
import multiprocessing
import platform
import subprocess
import sys
import time
from collections.abc import Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from shutil import rmtree
from statistics import median
from tempfile import mkdtemp

import uvloop

from pybernetes.engine.core.references import parse
from pybernetes.engine.host.owner_keeping import REAL_OWNERS
from pybernetes.engine.images.pull import Puller
from pybernetes.engine.images.store import UnpackingStore
from tests.support.image_layers import Entry, image, layer
from tests.support.image_registry import ImageRegistry

SOURCES = ("/usr/lib", "/usr/bin", "/usr/share")
LAYERS_MB = (75, 45, 20, 8, 2)
"""Typical layers: base, language runtime, application and configuration."""
FILE_BYTES_MAX = 8 << 20
ROUNDS = 5


def contents() -> Iterator[Entry]:
    """Yield files from this machine as layer content."""
    for source in SOURCES:
        for path in sorted(Path(source).rglob("*")):
            if path.is_file() and not path.is_symlink() and path.stat().st_size < FILE_BYTES_MAX:
                yield Entry(str(path).lstrip("/"), path.read_bytes())


def layers() -> Iterator[bytes]:
    """Yield layers of approximately the requested sizes."""
    files = contents()
    for size in LAYERS_MB:
        entries = []
        missing = size * 10**6
        while missing > 0:
            entries.append(next(files))
            missing -= len(entries[-1].content)
        yield layer(*entries)


def serve(pipe: Connection) -> None:
    """Serve the image from a registry until the parent process signals the end."""
    tarballs = list(layers())
    blobs = [gzip.compress(each, 6) for each in tarballs]
    with ImageRegistry() as registry:
        name = registry.add("bench/image:1", image(*tarballs, packed=blobs))
        pipe.send((name, sum(map(len, tarballs)), sum(map(len, blobs))))
        pipe.recv()


async def pull(store: UnpackingStore, name: str) -> None:
    await Puller(store, platform.machine()).pull(parse(name), ())


def pybernetes_pull_s(name: str) -> float:
    """Return the seconds that Pybernetes takes to pull into an empty image store."""
    directory = Path(mkdtemp())
    store = UnpackingStore(directory / "images", REAL_OWNERS)
    store.open()
    started = time.monotonic()
    uvloop.run(pull(store, name))
    elapsed = time.monotonic() - started
    rmtree(directory)
    return elapsed


def docker_pull_s(name: str) -> float:
    """Return the seconds that Docker takes to pull the image."""
    started = time.monotonic()
    subprocess.run(["docker", "pull", "--quiet", name], check=True, stdout=subprocess.DEVNULL)
    elapsed = time.monotonic() - started
    subprocess.run(["docker", "image", "rm", name], check=True, stdout=subprocess.DEVNULL)
    return elapsed


def main() -> None:
    pipe, child_pipe = multiprocessing.Pipe()
    server = multiprocessing.get_context("fork").Process(target=serve, args=(child_pipe,))
    server.start()
    name, size, sent = pipe.recv()
    print(f"{size / 1e6:.0f} MB in {len(LAYERS_MB)} layers, {sent / 1e6:.0f} MB packed")
    times: dict[str, list[float]] = {"pybernetes": [], "docker": []}
    for _ in range(ROUNDS):
        times["pybernetes"].append(pybernetes_pull_s(name))
        times["docker"].append(docker_pull_s(name))
    pipe.send("done")
    server.join()
    for puller, elapsed in times.items():
        print(f"{puller:<12} best {min(elapsed):5.2f} s   median {median(elapsed):5.2f} s")


if __name__ == "__main__":
    sys.exit(main())
