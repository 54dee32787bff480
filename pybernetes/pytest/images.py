"""`pyb.build` and `pyb.load`: they give a test's cluster an image, without a registry."""

import asyncio
import hashlib
import os
import re
from collections.abc import Mapping
from typing import Any
from weakref import WeakKeyDictionary

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations import faults

from .namespace import Namespace

_BUILDS: WeakKeyDictionary[object, dict[str, tuple[tuple[str, ...], str]]] = WeakKeyDictionary()
"""For each cluster and tag, the arguments of the last build, and its error, if any."""


async def build(
    self: Namespace[Any],
    path: str | os.PathLike[str],
    *,
    tag: str = "",
    file: str | os.PathLike[str] = "",
    target: str = "",
    build_args: Mapping[str, str] | None = None,
) -> str:
    """Build the Dockerfile in a directory for the cluster's nodes, and return the image's name.

    Later calls with the same arguments build nothing. `tag` is the name that your manifests use,
    and the other arguments are the flags of `pybernetes build`. The test needs
    `pytest.mark.pybernetes(full=True)`. Raises ClusterError with the build's output.
    """
    _require_images(cluster := self.cluster, "build")
    words = _arguments(path, file, target, build_args or {})
    name = "-".join(re.findall("[a-z0-9]+", os.path.basename(words[-1]).lower())) or "image"
    tag = tag or f"{name}:{hashlib.sha256(ascii(words).encode()).hexdigest()[:12]}"
    builds = _BUILDS.setdefault(cluster, {})
    if builds.get(tag, (None,))[0] != words:
        data_dir = cluster.kubeconfig.parent if cluster.container else cluster.spec.data_dir
        command = ("build", f"--data-dir={data_dir}", f"--tag={tag}", *words)
        try:
            await asyncio.to_thread(faults.run, *command)
            builds[tag] = words, ""
        except ClusterError as error:
            builds[tag] = words, str(error)
    if failure := builds[tag][1]:
        raise ClusterError(failure)
    return tag


async def load(self: Namespace[Any], image: str | os.PathLike[str]) -> None:
    """Load a Docker or Podman image, or the archive at a path, into the cluster's nodes.

    The test needs `pytest.mark.pybernetes(full=True)`. Raises ClusterError.
    """
    cluster = self.cluster
    source = os.fspath(image)
    _require_images(cluster, "load")
    if cluster.container:
        data_dir = f"--data-dir={cluster.kubeconfig.parent}"
        await asyncio.to_thread(faults.run, "load", data_dir, "--", source)
    else:
        from pybernetes.operations.images import load_image  # slow to import

        await asyncio.to_thread(load_image, cluster.spec, source, "")


def _arguments(
    path: str | os.PathLike[str], file: str | os.PathLike[str], target: str, args: Mapping[str, str]
) -> tuple[str, ...]:
    flags = [f"--build-arg={name}={value}" for name, value in sorted(args.items())]
    flags += [f"--file={os.path.abspath(file)}"] if file else []
    return *flags, f"--target={target}", os.path.abspath(path)


def _require_images(cluster: Any, verb: str) -> None:
    if cluster.container:
        return
    if cluster.spec is None:
        raise ValueError(f"{verb}: needs a cluster on this machine")
    if cluster.spec.runtime == "fake" or cluster.spec.images == "never":
        text = "this cluster uses no images; use pytest.mark.pybernetes(full=True)"
        raise ValueError(f"{verb}: {text}")
