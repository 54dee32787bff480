"""Shared TLS contexts."""

import weakref

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import rpc_client_ssl_context


def test_a_renewed_certificate_replaces_the_shared_context(tmp_path):
    ca = make_ca(tmp_path)
    files = issue(ca, "own", (), ("127.0.0.1",), tmp_path)
    first = weakref.ref(rpc_client_ssl_context(files))
    assert rpc_client_ssl_context(files) is first()
    files.cert.unlink()
    issue(ca, "own", (), ("127.0.0.1",), tmp_path)
    assert rpc_client_ssl_context(files) is not first()
    assert first() is None
