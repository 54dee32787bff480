"""The images that every cluster of the catalogue has loaded."""

from pathlib import Path

from tests.support.image_layers import Entry, archive, busybox, folder, layer, link
from tests.support.python_image import ENV, python_layer

APP = "localhost:1/app:1"
"""Python, busybox, and each of `programs/` in /app. Nothing listens at the registry's port."""
PROGRAMS = ("web", "client", "api_get")
APPLETS = ("cat", "dd", "ip", "mkdir", "sleep", "touch")


def archives() -> list[bytes]:
    """Return the images as `docker save` writes them."""
    path = "PATH=/app:/usr/local/bin:/bin"
    app_env = [path, *(variable for variable in ENV if not variable.startswith("PATH="))]
    shell = busybox()
    data_directory = layer(folder("data"), folder("data/db"))
    return [
        archive(APP, python_layer(), _programs_layer(), Env=app_env, Entrypoint=["web"]),
        archive("localhost:1/shell:1", shell, Env=[path]),
        archive("localhost:1/tool:latest", shell, Env=[path, "TOOL=1"]),
        archive("localhost:1/db:1", shell, data_directory, Env=[path], Volumes={"/data/db": {}}),
    ]


def _programs_layer() -> bytes:
    entries = [folder("app"), *(link(f"bin/{name}", "busybox") for name in APPLETS)]
    for name in PROGRAMS:
        source = (Path(__file__).parent / "programs" / f"{name}.py").read_bytes()
        entries.append(Entry(f"app/{name}", b"#!/bin/python3 -IS\n" + source, mode=0o755))
    return layer(*entries)
