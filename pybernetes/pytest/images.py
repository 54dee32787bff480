"""`pyb.load`: gives a test's cluster an image, without a registry."""

import asyncio
import os
from typing import Any

from pybernetes.operations import faults

from .namespace import Namespace


async def load(self: Namespace[Any], image: str | os.PathLike[str]) -> None:
    """Load a Docker or Podman image, or the archive at a path, into the cluster's nodes.

    The test needs `pytest.mark.pybernetes(full=True)`. Raises ClusterError.
    """
    cluster, source = self.cluster, os.fspath(image)
    if cluster.container:
        data_dir = f"--data-dir={cluster.kubeconfig.parent}"
        await asyncio.to_thread(faults.run, "load", data_dir, "--", source)
    elif cluster.spec is None:
        raise ValueError("load: needs a cluster on this machine")
    elif cluster.spec.runtime == "fake" or cluster.spec.images == "never":
        raise ValueError("load: this cluster uses no images; use pytest.mark.pybernetes(full=True)")
    else:
        from pybernetes.operations.images import load_image  # slow to import

        await asyncio.to_thread(load_image, cluster.spec, source, "")
