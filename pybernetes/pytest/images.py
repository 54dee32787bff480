"""`pyb.build` and `pyb.load`: they give the run's clusters an image, without a registry.

pyb.py turns both functions into methods, which is why their first parameter is `self`.
"""

import asyncio
import hashlib
import os
import re
from collections.abc import Mapping
from typing import Any

from .namespace import Namespace
from .run_images import takes_images


async def build(
    self: Namespace[Any],
    path: str | os.PathLike[str],
    *,
    tag: str = "",
    file: str | os.PathLike[str] = "",
    target: str = "",
    build_args: Mapping[str, str] | None = None,
) -> str:
    """Build the Dockerfile in a directory for every cluster of this run; return the image's name.

    Later calls with the same arguments build nothing. `tag` is the name that your manifests use,
    and the other arguments are the flags of `pybernetes build`. Raises ClusterError with the
    build's output.
    """
    cluster = self.cluster
    _require_images(cluster, "build")
    context = os.path.abspath(path)  # noqa: ASYNC240
    arguments = (*_flags(file, target, build_args or {}), context)
    tag = tag or _default_tag(context, arguments)
    await asyncio.to_thread(cluster.run_images.build, cluster, tag, arguments)
    return tag


async def load(self: Namespace[Any], image: str | os.PathLike[str]) -> None:
    """Load a Docker or Podman image, or the archive at a path, into every cluster of this run.

    Raises ClusterError.
    """
    cluster = self.cluster
    _require_images(cluster, "load")
    await asyncio.to_thread(cluster.run_images.load, cluster, os.fspath(image))


def _flags(file: str | os.PathLike[str], target: str, build_args: Mapping[str, str]) -> list[str]:
    flags = [f"--build-arg={name}={value}" for name, value in sorted(build_args.items())]
    if file:
        flags.append(f"--file={os.path.abspath(file)}")
    return [*flags, f"--target={target}"]


def _default_tag(context: str, arguments: tuple[str, ...]) -> str:
    """Name an image after its directory, with a tag that differs for other arguments."""
    words = re.findall("[a-z0-9]+", os.path.basename(context).lower())
    name = "-".join(words) or "image"
    digest = hashlib.sha256(ascii(arguments).encode()).hexdigest()
    return f"{name}:{digest[:12]}"


def _require_images(cluster: Any, verb: str) -> None:
    """Raise ValueError unless the cluster's nodes run images that this machine can give them."""
    if cluster.spec is None and not cluster.container:
        raise ValueError(f"{verb}: needs a cluster on this machine")
    if not takes_images(cluster):
        raise ValueError(
            f"{verb}: this cluster uses no images; remove full=False, images= or runtime= from the"
            " test's marker, or from the call of pyb_factory"
        )
