"""`pyb.build` and `pyb.load`: they give a test's cluster an image, without a registry.

pyb.py turns both functions into methods, which is why their first parameter is `self`.
"""

import asyncio
import hashlib
import os
import re
from collections.abc import Mapping
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from pybernetes.cluster.spec import ClusterError
from pybernetes.operations.faults import service_faults

from .namespace import Namespace


class _Build(NamedTuple):
    arguments: tuple[str, ...]
    error: str = ""


_BUILDS: WeakKeyDictionary[object, dict[str, _Build]] = WeakKeyDictionary()
"""The last build for each cluster and tag."""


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
    cluster = self.cluster
    _require_images(cluster, "build")
    context = os.path.abspath(path)  # noqa: ASYNC240
    arguments = (*_flags(file, target, build_args or {}), context)
    tag = tag or _default_tag(context, arguments)
    builds = _BUILDS.setdefault(cluster, {})
    if tag not in builds or builds[tag].arguments != arguments:
        data_dir = cluster.kubeconfig.parent if cluster.container else cluster.spec.data_dir
        command = ("build", f"--data-dir={data_dir}", f"--tag={tag}", *arguments)
        try:
            await asyncio.to_thread(service_faults.run, *command)
            builds[tag] = _Build(arguments)
        except ClusterError as error:  # later tests fail at once, without building again
            builds[tag] = _Build(arguments, str(error))
    if builds[tag].error:
        raise ClusterError(builds[tag].error)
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
        await asyncio.to_thread(service_faults.run, "load", data_dir, "--", source)
    else:
        from pybernetes.operations.images.loading import load_image  # slow to import

        await asyncio.to_thread(load_image, cluster.spec, source, "")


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
    if cluster.container:
        return
    if cluster.spec is None:
        raise ValueError(f"{verb}: needs a cluster on this machine")
    if cluster.spec.runtime == "fake" or cluster.spec.images == "never":
        text = "this cluster uses no images; use pytest.mark.pybernetes(full=True)"
        raise ValueError(f"{verb}: {text}")
