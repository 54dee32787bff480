"""Creates a client from a kubeconfig."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from pybernetes.component.rpc.channel import dial
from pybernetes.linux.temporary import temporary_directory

from . import kubeconfig as kubeconfigs
from .objects import TIMEOUT_S, ObjectsClient

FIELD_MANAGER = "pybernetes-client"


@asynccontextmanager
async def connect(
    kubeconfig: Path | str | None = None,
    *,
    context: str = "",
    field_manager: str = FIELD_MANAGER,
    timeout_s: float = TIMEOUT_S,
) -> AsyncIterator[ObjectsClient]:
    """Yield a client for the cluster in a kubeconfig, and close it on exit.

    Without `kubeconfig`, it uses the one that kubectl would; without `context`, the current one.
    `field_manager` owns the fields that the client writes. `timeout_s` is the deadline of each
    call, except watches.

    Nothing is sent yet: an unreachable cluster raises Unavailable on the first call. Raises
    KubeconfigError if the kubeconfig is invalid or unsupported.
    """
    path = Path(kubeconfig) if kubeconfig is not None else None
    with temporary_directory(prefix="pybernetes-client-") as scratch:
        access = kubeconfigs.load(scratch, path, context)
        channel = dial(access.target, access.tls, server_name=access.server_name or None)
        async with channel:
            yield ObjectsClient(
                channel, field_manager=field_manager, timeout_s=timeout_s, token=access.token
            )
