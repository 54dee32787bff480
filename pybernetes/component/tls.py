"""Mutual TLS (mTLS) with certificates from files, for gRPC and HTTP.

A certificate, key or CA bundle that is replaced on disk is used from the next connection on.
"""

import ssl
from functools import lru_cache
from pathlib import Path
from typing import Any

import grpc

from pybernetes.transport.ca_bundles import ca_bundle, trust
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


def server_credentials(files: TlsFiles, *, require_client: bool = True) -> grpc.ServerCredentials:
    """Return gRPC server credentials that verify clients against the cluster's CA."""
    pair, bundle = key_pair(files.cert, files.key), ca_bundle(files.ca)
    current_pems = pair.newest(), bundle.newest()

    def configuration() -> grpc.ServerCertificateConfiguration:
        (cert, key), ca = current_pems
        return grpc.ssl_server_certificate_configuration([(key, cert)], ca)

    def changed() -> grpc.ServerCertificateConfiguration | None:
        nonlocal current_pems
        before, current_pems = current_pems, (pair.newest(), bundle.newest())
        return None if current_pems == before else configuration()

    fetcher: Any = changed  # the stubs do not know that None means "unchanged"
    return grpc.dynamic_ssl_server_credentials(configuration(), fetcher, require_client)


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

    Such a client is unauthenticated; `Peer.refusal` holds the reason.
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
    return _rpc_server_ssl_context(_ContextKey(files))


def status_ssl_context(files: TlsFiles) -> ssl.SSLContext:
    """Return the context of a component's port: gRPC and HTTPS, client certificate optional.

    The context is shared, so do not modify it.
    """
    return _status_ssl_context(_ContextKey(files))


def rpc_client_ssl_context(files: TlsFiles | Path) -> ssl.SSLContext:
    """Return a shared gRPC client context, HTTP/2 only.

    With a CA file alone, the client has no certificate.
    """
    if isinstance(files, Path):
        return _anonymous_ssl_context(files.read_bytes())
    return _rpc_client_ssl_context(_ContextKey(files))


class _ContextKey:
    """A cache key for TLS files: equal if their paths and contents are equal.

    An added CA does not change the key: contexts load it themselves, and connections can stay open.
    """

    def __init__(self, files: TlsFiles) -> None:
        paths = [each.parent.resolve() / each.name for each in (files.ca, files.cert, files.key)]
        self.files = TlsFiles(*paths)
        pair = key_pair(self.files.cert, self.files.key).newest()
        self._content = (self.files, pair, ca_bundle(self.files.ca).removals())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, _ContextKey) and self._content == other._content

    def __hash__(self) -> int:
        return hash(self._content)


@lru_cache(maxsize=100)
def _rpc_server_ssl_context(loaded: _ContextKey) -> ssl.SSLContext:
    context = server_ssl_context(loaded.files)
    context.verify_mode = ssl.CERT_REQUIRED
    context.set_alpn_protocols(["h2"])
    return context


@lru_cache(maxsize=100)
def _status_ssl_context(loaded: _ContextKey) -> ssl.SSLContext:
    return server_ssl_context(loaded.files)


@lru_cache(maxsize=100)
def _anonymous_ssl_context(ca_pem: bytes) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags = VERIFY_FLAGS
    trust(context, ca_pem)
    context.set_alpn_protocols(["h2"])
    return context


@lru_cache(maxsize=100)
def _rpc_client_ssl_context(loaded: _ContextKey) -> ssl.SSLContext:
    context = client_ssl_context(loaded.files)
    context.set_alpn_protocols(["h2"])
    return context
