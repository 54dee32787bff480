"""gRPC and REST clients with the credentials of one kubeconfig, for commands that need both."""

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

from pybernetes.component.rpc.channel import dial
from pybernetes.linux.temporary import temporary_directory
from pybernetes.primitives.dataclass import dataclass

from . import kubeconfig as kubeconfigs
from .connect import FIELD_MANAGER
from .objects import TIMEOUT_S, ObjectsClient
from .resources import Resources
from .rest import Rest


@dataclass(frozen=True, slots=True)
class Connection:
    """One user's clients for one cluster."""

    client: ObjectsClient
    """The gRPC client."""
    rest: Rest
    resources: Resources
    """Looks up the server's resources by kind, plural or short name."""
    access: kubeconfigs.Access
    """The server address, credentials and default namespace from the kubeconfig."""


@asynccontextmanager
async def open_connection(
    kubeconfig: Path | None = None,
    *,
    context: str = "",
    field_manager: str = FIELD_MANAGER,
    timeout_s: float = TIMEOUT_S,
) -> AsyncIterator[Connection]:
    """Yield the clients for the cluster in a kubeconfig, and close them on exit.

    The kubeconfig and context default to those that kubectl would use. `timeout_s` is the deadline
    of each call, except watches.

    Raises KubeconfigError, also for unsupported settings such as exec plugins.
    """
    with temporary_directory(prefix="pybernetes-client-") as scratch:
        access = kubeconfigs.load(scratch, kubeconfig, context)
        async with connection_to(access, field_manager, timeout_s) as connection:
            yield connection


@asynccontextmanager
async def connection_to(
    access: kubeconfigs.Access, field_manager: str = FIELD_MANAGER, timeout_s: float = TIMEOUT_S
) -> AsyncIterator[Connection]:
    """Like `open_connection`, for already loaded credentials."""
    try:
        channel = dial(access.target, access.tls, server_name=access.server_name or None)
    except (OSError, ValueError) as error:
        problem = f"cannot set up a client for {access.url}: {error}"
        raise kubeconfigs.KubeconfigError(problem) from None
    async with channel, aclosing(Rest(access, timeout_s=timeout_s)) as rest:
        client = ObjectsClient(
            channel, field_manager=field_manager, timeout_s=timeout_s, token=access.token
        )
        yield Connection(client, rest, Resources(client), access)
