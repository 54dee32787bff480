"""Mutual TLS (mTLS) with certificates from files, for gRPC and HTTP.

A certificate, key or CA bundle that is replaced on disk is used from the next connection on.
"""

import os
import ssl
from collections.abc import Callable, Hashable
from functools import lru_cache
from pathlib import Path

import grpc

from pybernetes.transport.ca_bundles import CaBundle, ca_bundle, trust
from pybernetes.transport.client_certificates import ClientCertVerifier
from pybernetes.transport.key_pairs import KeyPair, ReloadingContext

from .trust import VERIFY_FLAGS
from .trust import TlsFiles as TlsFiles


def tls_files(ca: Path | None, cert: Path | None, key: Path | None) -> TlsFiles | None:
    """Return the three files, or None if none is given. Raises ValueError if only some are."""
    if ca and cert and key:
        return TlsFiles(ca, cert, key)
    if ca or cert or key:
        raise ValueError(
            "TLS needs a CA, a certificate and a key: set all three flags, or none to disable TLS"
        )
    return None


def channel_credentials(files: TlsFiles) -> grpc.ChannelCredentials:
    """Return gRPC client credentials with a client certificate."""
    return grpc.ssl_channel_credentials(
        root_certificates=files.ca.read_bytes(),
        private_key=files.key.read_bytes(),
        certificate_chain=files.cert.read_bytes(),
    )


def server_ssl_context(files: TlsFiles) -> ssl.SSLContext:
    """Return an HTTPS server context in which client certificates are optional."""
    context = ReloadingContext(ssl.PROTOCOL_TLS_SERVER)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.follow(key_pair(files.cert, files.key))
    context.follow_ca(ca_bundle(files.ca))
    context.verify_mode = ssl.CERT_OPTIONAL
    return context


def lenient_ssl_context(files: TlsFiles) -> ssl.SSLContext:
    """Return an HTTPS server context that also accepts invalid client certificates.

    Such a client completes the handshake, but counts as unauthenticated.
    """
    bundle = ca_bundle(files.ca)
    context = ClientCertVerifier(bundle.newest(), key_pair(files.cert, files.key)).initial_context
    context.follow_ca(bundle)
    return context


def client_ssl_context(files: TlsFiles) -> ReloadingContext:
    """Return a TLS client context with a client certificate."""
    context = ReloadingContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = VERIFY_FLAGS
    context.follow_ca(ca_bundle(files.ca))
    context.follow(key_pair(files.cert, files.key))
    return context


@lru_cache(maxsize=100)
def key_pair(cert: Path, key: Path) -> KeyPair:
    """Return a process-wide KeyPair, which stays usable while its files are being replaced."""
    return KeyPair(cert, key)


def rpc_server_ssl_context(files: TlsFiles) -> ssl.SSLContext:
    """Return a gRPC server context: HTTP/2 only, client certificate required.

    Servers with the same files share one context, so do not modify it.
    """
    return _shared_context(_create_rpc_server_context, files)


def status_ssl_context(files: TlsFiles) -> ssl.SSLContext:
    """Return the context of a component's port: gRPC and HTTPS, client certificate optional.

    The context is shared, so do not modify it.
    """
    return _shared_context(server_ssl_context, files)


def rpc_client_ssl_context(files: TlsFiles | Path) -> ssl.SSLContext:
    """Return a shared gRPC client context, HTTP/2 only.

    With a CA file alone, the client has no certificate.
    """
    if isinstance(files, Path):
        return _context_without_certificate(files.read_bytes())
    return _shared_context(_create_rpc_client_context, files)


def _shared_context(
    create: Callable[[TlsFiles], ssl.SSLContext], files: TlsFiles
) -> ssl.SSLContext:
    """Return the same context for the same files, until the key pair changes or a CA is removed.

    An added CA is no change: contexts load it themselves, and connections can stay open. Two caches
    are involved: `_resolve_files` finds the files' readers, and `_context_cache` keeps the context
    for their current content.
    """
    directories = {os.path.dirname(path) or "." for path in (files.ca, files.cert, files.key)}
    try:
        directory_versions = frozenset(
            (info.st_dev, info.st_ino, info.st_ctime_ns) for info in map(os.stat, directories)
        )
    except OSError:  # bypass the cache; the files' last contents remain in use
        # `__wrapped__` is the function without its `lru_cache`.
        files, pair, bundle = _resolve_files.__wrapped__(files, None)
    else:
        files, pair, bundle = _resolve_files(files, directory_versions)
    context_for = _context_cache(create, files)
    content = (pair.newest(), bundle.removals())
    return context_for(content)


@lru_cache(maxsize=100)
def _resolve_files(
    files: TlsFiles, _directory_versions: Hashable
) -> tuple[TlsFiles, KeyPair, CaBundle]:
    """Resolve the symlinks in the files' directories; return the files and their readers.

    Every client checks for a new context each second, so the result is cached.
    `_directory_versions` is only part of the cache key: it changes when a directory does.
    """
    paths = (files.ca, files.cert, files.key)
    resolved = {directory: directory.resolve() for directory in {path.parent for path in paths}}
    files = TlsFiles(*(resolved[path.parent] / path.name for path in paths))
    return files, key_pair(files.cert, files.key), ca_bundle(files.ca)


@lru_cache(maxsize=300)
def _context_cache(
    create: Callable[[TlsFiles], ssl.SSLContext], files: TlsFiles
) -> Callable[[Hashable], ssl.SSLContext]:
    """Return a function that calls `create` only when its argument, the files' content, changes.

    It keeps only the newest context, so that rotating certificates does not accumulate them.
    """

    def context_for(_content: Hashable) -> ssl.SSLContext:
        return create(files)

    return lru_cache(maxsize=1)(context_for)


def _create_rpc_server_context(files: TlsFiles) -> ssl.SSLContext:
    context = server_ssl_context(files)
    context.verify_mode = ssl.CERT_REQUIRED
    context.set_alpn_protocols(["h2"])
    return context


@lru_cache(maxsize=100)
def _context_without_certificate(ca_pem: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = VERIFY_FLAGS
    trust(context, ca_pem)
    context.set_alpn_protocols(["h2"])
    return context


def _create_rpc_client_context(files: TlsFiles) -> ssl.SSLContext:
    context = client_ssl_context(files)
    context.set_alpn_protocols(["h2"])
    return context
