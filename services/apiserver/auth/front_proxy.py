"""Front-proxy (request header) authentication: trusted proxies name the user.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/authentication/request/headerrequest.
"""

from collections.abc import Iterator, Sequence
from urllib.parse import unquote

from pybernetes.component.tls import TlsFiles, key_pair
from pybernetes.formats.x509 import names_of
from pybernetes.transport.ca_bundles import ca_bundle, certificate_set
from pybernetes.transport.client_certificates import ClientCertVerifier
from pybernetes.transport.http.request import Headers

from ..settings.options import AuthenticationOptions
from .authn import User, with_implied_group


class FrontProxy:
    """Authenticates users from the headers of a proxy with a trusted client certificate."""

    def __init__(self, options: AuthenticationOptions, tls: TlsFiles) -> None:
        """Raises ValueError if every client with a certificate would count as a proxy."""
        ca_file = options.requestheader_client_ca_file
        assert ca_file is not None
        self._bundle = ca_bundle(ca_file)
        self._pair = key_pair(tls.cert, tls.key)
        self._ca = self._bundle.newest()
        self._verifier = ClientCertVerifier(self._ca, self._pair)
        self._allowed_names = frozenset(options.requestheader_allowed_names)
        if not self._allowed_names and _share_a_certificate(self._ca, tls.ca.read_bytes()):
            raise ValueError(
                "--requestheader-client-ca-file and --tls-ca share a certificate, so any client "
                "could name any user; set --requestheader-allowed-names"
            )
        self._username_headers = _lower(options.requestheader_username_headers)
        self._uid_headers = _lower(options.requestheader_uid_headers)
        self._group_headers = _lower(options.requestheader_group_headers)
        self._extra_prefixes = _lower(options.requestheader_extra_headers_prefix)

    def user_of(self, certificate: bytes | None, headers: Headers) -> User | None:
        """Return the user in the headers; None if there is none or the proxy is not trusted."""
        name = _first_value(headers, self._username_headers)
        if not name or certificate is None:
            return None
        if (ca := self._bundle.newest()) != self._ca:
            self._verifier = ClientCertVerifier(ca, self._pair)
            self._ca = ca
        verification_error = self._verifier.refusal([certificate])
        if verification_error:
            return None
        if self._allowed_names and names_of(certificate).common_name not in self._allowed_names:
            return None
        uid = _first_value(headers, self._uid_headers)
        groups = [group for header in self._group_headers for group in headers.all(header) if group]
        extra: dict[str, list[str]] = {}
        for key, values in self._extra(headers):
            extra.setdefault(key, []).extend(values)
        extra_pairs = tuple((key, tuple(values)) for key, values in extra.items())
        return with_implied_group(User(name, tuple(groups), uid, extra_pairs))

    def _extra(self, headers: Headers) -> Iterator[tuple[str, list[str]]]:
        """Yield the user's extra fields: a header `X-Remote-Extra-Scopes` has the key "scopes"."""
        for prefix in self._extra_prefixes:
            for name in headers:
                if name.startswith(prefix):
                    yield unquote(name.removeprefix(prefix)).lower(), headers.all(name)


def _first_value(headers: Headers, names: Sequence[str]) -> str:
    """Return the first non-empty value among some headers, or ""."""
    for name in names:
        if value := headers.get(name, ""):
            return value
    return ""


def _lower(names: Sequence[str]) -> tuple[str, ...]:
    return tuple(name.lower() for name in names)


def _share_a_certificate(bundle: bytes, other_bundle: bytes) -> bool:
    return not certificate_set(bundle).isdisjoint(certificate_set(other_bundle))
