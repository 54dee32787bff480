"""CSR signer names for certificate renewal, shared by joined machines and the controller."""

from typing import Final

PROXY_SIGNER: Final = "pybernetes.io/proxy"
"""Signs the certificate of a joined machine's proxy, for client and server use."""
PROXY_USER: Final = "system:kube-proxy:"
"""The prefix of a proxy's user name, followed by the ID of the machine's bootstrap token."""
PROXY_HOSTS: Final = ("127.0.0.1", "localhost")
PROXY_USAGES: Final = ("digital signature", "client auth", "server auth")
PROXY_RENEWAL: Final = "selfproxy"
"""The subresource of certificatesigningrequests that a proxy must be allowed to create."""

PREVIOUS_CERTIFICATE: Final = "pybernetes.io/previous-certificate"
"""Annotation of a request for a node's serving certificate: the one that it replaces, in PEM."""
