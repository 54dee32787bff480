"""Calls the Machines service of the control-plane machines, and saves what it returns.

A worker renews its certificates through Sync: it sends the files that it has, and the reply has
those that must change. An empty certificate in a reply asks for a new key. The worker then sends
the public key in place of that certificate, and keeps using the old key until the new certificate
arrives.

The file `layout.ROTATION` travels with the certificates. Empty content means that it is missing.
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any, Final

import grpc

import pybernetes
from pybernetes.client.calls import api_error
from pybernetes.cluster import backup_history
from pybernetes.cluster.pki import layout, renewal, rotation_state, subjects
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.connections import fail_over
from pybernetes.component.trust import TlsFiles
from pybernetes.linux.files import replace_file, sync_directory
from pybernetes.linux.presence import exists
from pybernetes.machinery.errors import Timeout, Unavailable
from pybernetes.rpc.machines import v1_pb2 as pb
from pybernetes.rpc.machines.v1_pb2_grpc import MachinesStub

from . import local

CALL_TIMEOUT_S: Final = 10.0
RETRY_FIRST_S: Final = 0.05
RETRY_MAX_S: Final = 1.0
CA: Final = "ca.crt"
"""The file name of the CA bundle."""


class Client:
    """A channel to the Machines service of one or several control-plane machines."""

    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel
        self.stub = MachinesStub(channel)

    async def call[T](
        self, method: Callable[..., Awaitable[T]], request: Any, retry_s: float, wait_s: float = 0
    ) -> T:
        """Call a method of `stub`, retrying transient errors on other servers for `retry_s`.

        The server may take `wait_s` longer than usual. Raises ApiError.
        """
        loop = asyncio.get_running_loop()
        deadline_s = loop.time() + retry_s
        delay_s = RETRY_FIRST_S
        while True:
            try:
                return await method(request, timeout=CALL_TIMEOUT_S + wait_s)
            except grpc.aio.AioRpcError as rpc_error:
                error = api_error(rpc_error)
                if not isinstance(error, Unavailable | Timeout):
                    raise error from None
                fail_over(self._channel)
                if loop.time() + delay_s > deadline_s:
                    raise error from None
            await asyncio.sleep(delay_s)
            delay_s = min(delay_s * 2, RETRY_MAX_S)


@asynccontextmanager
async def connect(target: str, tls: TlsFiles | Path) -> AsyncIterator[Client]:
    """Yield a client for `target`, which is `host:port` or the result of `all_servers`.

    `tls` is the client's TLS files, or only the CA file for a client without a certificate.
    """
    async with dial(target, tls, server_name=layout.MACHINES_NAME) as channel:
        yield Client(channel)


def all_servers(spec: ClusterSpec) -> str:
    """Return the gRPC target for all control-plane machines: a file that lists their addresses."""
    return f"file:{local.servers_file(spec)}"


def report(spec: ClusterSpec) -> pb.Report:
    """Return this machine's status report."""
    machine_report = pb.Report(
        address=spec.api_address,
        version=pybernetes.__version__,
        certificates_expire=renewal.expiry(spec)["expires"],
        last_backup=backup_history.read(spec).time,
        rotation=rotation_state.installed(spec),
    )
    if not spec.worker:
        machine_report.api_port = spec.api_port
        machine_report.port = spec.ports["machine"]
        machine_report.peer_port = spec.ports["store-1-peer"] if spec.stores else 0
    return machine_report


def certificates(spec: ClusterSpec) -> dict[str, bytes]:
    """Return the files of pki/ that a worker sends in Sync, by name. Raises OSError."""
    if not spec.worker:
        return {}
    files = {CA: (spec.pki / CA).read_bytes()}
    for certificate in subjects.certificates(spec):
        path = spec.pki / f"{certificate.file_name}.crt"
        files[path.name] = (
            _ensure_next_key(path) if exists(_next_key_file(path)) else path.read_bytes()
        )
    rotation = spec.pki / layout.ROTATION
    return {**files, layout.ROTATION: rotation.read_bytes() if exists(rotation) else b""}


def _next_key_file(certificate: Path) -> Path:
    """Return the file of the private key that waits for a certificate of a new CA."""
    return certificate.with_suffix(".next.key")


def _ensure_next_key(certificate: Path) -> bytes:
    """Generate the next key for a certificate unless it exists, and return the public key."""
    from pybernetes.cluster.pki import issuer  # loads the cryptography package

    return issuer.public_key(_next_key_file(certificate))


def save(spec: ClusterSpec, request: pb.SyncRequest, reply: pb.SyncReply) -> None:
    """Write a reply's servers and files. Raises OSError.

    The CA comes first, then the certificates, and last the phase of a CA rotation.
    """
    names = (name for name in request.certificates if name in reply.certificates)
    write_order = {CA: -1, layout.ROTATION: 1}  # the certificates come in between
    for name in sorted(names, key=lambda name: write_order.get(name, 0)):
        path = spec.pki / name
        content = reply.certificates[name]
        if name == layout.ROTATION:
            sync_directory(spec.pki)  # the certificates must be durable before the phase is
        if not content and name == layout.ROTATION:
            path.unlink(missing_ok=True)
        elif not content:
            _ensure_next_key(path)  # the next Sync sends its public key
        else:
            next_key = _next_key_file(path)
            sent = request.certificates[name]
            certifies_next_key = exists(next_key) and sent == _ensure_next_key(path)
            if certifies_next_key:
                next_key.rename(path.with_suffix(".key"))
            replace_file(path, content, 0o644)
    save_servers(spec, reply.servers)


def save_servers(spec: ClusterSpec, servers: Iterable[pb.Server]) -> None:
    """Save the addresses of the control-plane machines. Raises OSError."""
    local.save_servers(spec, [(server.api, server.machines) for server in servers])
