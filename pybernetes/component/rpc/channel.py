"""gRPC channels to other services: TLS, keepalive, message sizes, fast reconnection.

On either transport, a channel has the interface of `grpc.aio.Channel`.
"""

import ssl
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import cast

import grpc

from pybernetes.transport.ca_bundles import CaBundle
from pybernetes.transport.limits import CLIENT_LIMITS, FAILOVER_LIMITS, Limits
from pybernetes.transport.targets import Targets, is_list

from ..tls import TlsFiles, key_pair, rpc_client_ssl_context
from .grpcio_options import channel_options
from .server import MESSAGE_BYTES_MAX
from .transports import Pair, pair_for


def dial(
    target: str,
    tls: TlsFiles | Path | None,
    *,
    server_name: str | None = None,
    pair: Pair | None = None,
    keepalive: bool = True,
    limits: Limits | None = None,
) -> grpc.aio.Channel:
    """Return a channel to `host:port`, or to the first responding server of several.

    Several servers are given comma-separated, or in a file, `file:PATH`: one on each line,
    preferred first. The file is read at each connection; while it is missing or damaged, the last
    list is used.

    `tls` may be a CA file alone, for a client without a certificate. `server_name` replaces the
    host name in certificate verification. A certificate that is replaced on disk is used for new
    calls within a second. The caller closes the channel.

    `keepalive` must be False for a third party's server: by default, gRPC servers close a
    connection that is pinged more than once in five minutes. Unix sockets, where CSI, DRA, CRI and
    KMS plugins listen, count as third parties too, and are never pinged. A third party is always
    called through h2, even in a cluster that uses grpcio, unless `pair` is given.
    """
    if limits is None:
        limits = FAILOVER_LIMITS if is_list(target) else CLIENT_LIMITS
    is_third_party = not keepalive or target.startswith("unix:")
    if is_third_party:
        limits = replace(limits, keepalive_s=None)
    implementation = pair or pair_for(is_third_party=is_third_party)
    if implementation is Pair.GRPCIO:
        return _dial_grpcio(target, tls, server_name, limits)
    from pybernetes.transport.channel import Channel

    channel = Channel(
        target,
        tls=None if tls is None else _context_loader(tls),
        server_name=server_name,
        receive_max=MESSAGE_BYTES_MAX,
        send_max=MESSAGE_BYTES_MAX,
        limits=limits,
    )
    return cast("grpc.aio.Channel", channel)


def _context_loader(tls: TlsFiles | Path) -> Callable[[], ssl.SSLContext]:
    """Return a function that reloads the TLS files, keeping the last good context on errors."""
    latest = rpc_client_ssl_context(tls)

    def reload() -> ssl.SSLContext:
        nonlocal latest
        with suppress(OSError):  # includes ssl.SSLError
            latest = rpc_client_ssl_context(tls)
        return latest

    return reload


def _dial_grpcio(
    target: str, tls: TlsFiles | Path | None, server_name: str | None, limits: Limits
) -> grpc.aio.Channel:
    """Return a grpcio channel, wrapped as needed to fail over and to reload its certificates."""
    if is_list(target):
        from .grpcio_failover import KEEPALIVE_S, KEEPALIVE_TIMEOUT_S, FailoverChannel

        if limits.keepalive_s is not None:
            limits = replace(
                limits, keepalive_s=KEEPALIVE_S, keepalive_timeout_s=KEEPALIVE_TIMEOUT_S
            )
        failover = FailoverChannel(
            Targets(target), lambda address: _dial_grpcio(address, tls, server_name, limits)
        )
        return cast("grpc.aio.Channel", failover)
    options = channel_options(limits, message_max=MESSAGE_BYTES_MAX)
    if server_name is not None:
        options.append(("grpc.ssl_target_name_override", server_name))
    if tls is None:
        return grpc.aio.insecure_channel(target, options=options)
    from .grpcio_channel import RenewingChannel

    bundle = CaBundle(tls if isinstance(tls, Path) else tls.ca)
    client_key_pair = None if isinstance(tls, Path) else key_pair(tls.cert, tls.key)

    def read_pem() -> tuple[bytes, ...]:
        """Return the current PEM files, in the order of `grpc.ssl_channel_credentials`."""
        ca = bundle.newest()
        if client_key_pair is None:
            return (ca,)
        certificate, key = client_key_pair.newest()
        return ca, key, certificate

    def open_channel(pem: tuple[bytes, ...]) -> grpc.aio.Channel:
        return grpc.aio.secure_channel(target, grpc.ssl_channel_credentials(*pem), options)

    renewing = RenewingChannel(read_pem, open_channel)
    return cast("grpc.aio.Channel", renewing)
