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

from pybernetes.services.nodeagent.core.images.references import parse
from pybernetes.services.nodeagent.images.pull import Puller
from pybernetes.services.nodeagent.images.store import Store
from tests.support.image_layers import Entry, image, layer
from tests.support.image_registry import ImageRegistry

SOURCES = ("/usr/lib", "/usr/bin", "/usr/share")
LAYERS_MB = (75, 45, 20, 8, 2)
"""Typical layers: base, language runtime, application and configuration."""
FILE_BYTES_MAX = 8 << 20
ROUNDS = 5


def contents() -> Iterator[Entry]:
    """Yield files of this machine."""
    for source in SOURCES:
        for path in sorted(Path(source).rglob("*")):
            if path.is_file() and not path.is_symlink() and path.stat().st_size < FILE_BYTES_MAX:
                yield Entry(str(path).lstrip("/"), path.read_bytes())


def layers() -> Iterator[bytes]:
    """Yield layers of about the wanted sizes."""
    files = contents()
    for size in LAYERS_MB:
        entries, missing = [], size * 10**6
        while missing > 0:
            entries.append(next(files))
            missing -= len(entries[-1].content)
        yield layer(*entries)


def serve(pipe: Connection) -> None:
    """Serve the image from a registry until the parent process signals the end."""
    made = list(layers())
    blobs = [gzip.compress(each, 6) for each in made]
    with ImageRegistry() as registry:
        name = registry.add("bench/image:1", image(*made, packed=blobs))
        pipe.send((name, sum(map(len, made)), sum(map(len, blobs))))
        pipe.recv()


async def pull(store: Store, name: str) -> None:
    await Puller(store, platform.machine()).pull(parse(name), ())


def ours(name: str) -> float:
    """Return the seconds that Pybernetes takes to pull into an empty image store."""
    directory = Path(mkdtemp())
    store = Store(directory / "images")
    store.open()
    began = time.monotonic()
    uvloop.run(pull(store, name))
    took = time.monotonic() - began
    rmtree(directory)
    return took


def docker(name: str) -> float:
    """Return the seconds that Docker takes to pull the image."""
    began = time.monotonic()
    subprocess.run(["docker", "pull", "--quiet", name], check=True, stdout=subprocess.DEVNULL)
    took = time.monotonic() - began
    subprocess.run(["docker", "image", "rm", name], check=True, stdout=subprocess.DEVNULL)
    return took


def main() -> None:
    pipe, theirs = multiprocessing.Pipe()
    server = multiprocessing.get_context("fork").Process(target=serve, args=(theirs,))
    server.start()
    name, size, sent = pipe.recv()
    print(f"{size / 1e6:.0f} MB in {len(LAYERS_MB)} layers, {sent / 1e6:.0f} MB packed")
    times: dict[str, list[float]] = {"pybernetes": [], "docker": []}
    for _ in range(ROUNDS):
        times["pybernetes"].append(ours(name))
        times["docker"].append(docker(name))
    pipe.send("done")
    server.join()
    for who, took in times.items():
        print(f"{who:<12} best {min(took):5.2f} s   median {median(took):5.2f} s")


if __name__ == "__main__":
    sys.exit(main())
