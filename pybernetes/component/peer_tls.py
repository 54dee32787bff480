"""TLS to servers that were written for Kubernetes: webhooks, aggregated APIs, OIDC, extenders.

OpenSSL refuses certificates that Go accepts, such as one with its CA's subject, and `ssl` has no
hook to overrule it. So after a refusal we connect once more, and verify the certificate ourselves
before any request is sent. That cannot replace OpenSSL: our check builds no chains.
"""

import ssl
from collections.abc import Awaitable, Callable, Sequence
from functools import cached_property
from typing import Any, Final

from pybernetes.transport import key_pairs

from .clock import SystemClock
from .trust import UNKNOWN_ISSUER, client_context, insecure_context, trusting

_ALPN: Final = ("http/1.1",)
"""No HTTP/2, so requests spread over endpoints."""


class PeerTls:
    """The CAs that verify a server, and our client certificate for it."""

    def __init__(
        self,
        ca_pem: bytes = b"",
        key_pair: tuple[bytes, bytes] | None = None,
        *,
        is_insecure: bool = False,
    ) -> None:
        """`key_pair` is our certificate and key. Without `ca_pem`, the host's CAs are trusted.

        Raises OSError.
        """
        self._key_pair = key_pair
        self._trusted_certificates: Sequence[bytes] = ()
        """The certificates of `ca_pem`. Without any, OpenSSL's refusal is final."""
        if is_insecure:
            context = insecure_context()
        elif ca_pem:
            context, self._trusted_certificates = trusting(ca_pem, only_cas=True)
        else:
            context = client_context()
        self._openssl_context = self._configure(context)
        self._preferred_context = self._openssl_context
        """The context that last accepted the server, which is tried first."""

    async def connect[T](self, attempt: Callable[[ssl.SSLContext], Awaitable[T]]) -> T:
        """Call `attempt`, which opens a connection, with a context that accepts the server.

        After a refusal, it may be called again with another context. Raises what `attempt` raises.
        """
        first_context = self._preferred_context
        try:
            return await attempt(first_context)
        except ssl.SSLCertVerificationError as error:
            if not self._trusted_certificates:
                raise
            first_error = error
        is_openssl_first = first_context is self._openssl_context
        second_context = self._own_check_context if is_openssl_first else self._openssl_context
        try:
            result = await attempt(second_context)
        except ssl.SSLCertVerificationError as error:
            openssl_error = first_error if is_openssl_first else error
            own_error = error if is_openssl_first else first_error
            cause: Any = getattr(own_error, "certificate_error", own_error)  # aiohttp wraps it
            # Our own check builds no chains, so OpenSSL knows more about the issuer.
            if cause.verify_code == UNKNOWN_ISSUER:
                raise openssl_error from None
            raise own_error from None
        self._preferred_context = second_context
        return result

    @cached_property
    def _own_check_context(self) -> ssl.SSLContext:
        """A context in which OpenSSL verifies nothing, and the handshake ends with our check."""
        from .server_certificates import verify  # cryptography is slow to import

        trusted_certificates = self._trusted_certificates

        class CheckedConnection(ssl.SSLObject):
            def do_handshake(self) -> None:
                super().do_handshake()
                leaf = self.getpeercert(binary_form=True)
                host = self.server_hostname
                verify(leaf or b"", trusted_certificates, host or "", SystemClock().now())

        checking_context = self._configure(insecure_context())
        checking_context.sslobject_class = CheckedConnection

        class DelegatingContext(ssl.SSLContext):
            """Hands each connection to `checking_context`, and thus to our check.

            Returning `checking_context` itself would be unsafe: a library that does not use
            `wrap_bio` would connect without any verification. This context trusts no CA, so such a
            library fails.
            """

            def wrap_bio(self, *arguments: Any, **options: Any) -> ssl.SSLObject:
                return checking_context.wrap_bio(*arguments, **options)

        return DelegatingContext(ssl.PROTOCOL_TLS_CLIENT)

    def _configure(self, context: ssl.SSLContext) -> ssl.SSLContext:
        context.hostname_checks_common_name = False  # Go reads only subjectAltName
        context.set_alpn_protocols(_ALPN)
        if self._key_pair is not None:
            key_pairs.load(context, self._key_pair)
        return context
