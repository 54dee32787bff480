"""Shared TLS contexts."""

import shutil
import weakref

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.component.tls import TlsFiles, rpc_client_ssl_context


def test_a_renewed_certificate_replaces_the_shared_context(tmp_path):
    ca = make_ca(tmp_path)
    files = issue(ca, "own", (), ("127.0.0.1",), tmp_path)
    first = weakref.ref(rpc_client_ssl_context(files))
    assert rpc_client_ssl_context(files) is first()
    files.cert.unlink()
    issue(ca, "own", (), ("127.0.0.1",), tmp_path)
    assert rpc_client_ssl_context(files) is not first()
    assert first() is None


def test_a_link_to_the_directory_is_followed_after_it_changes(tmp_path):
    link = tmp_path / "current"
    contexts = []
    for name in "ab":
        (directory := tmp_path / name).mkdir()
        files = issue(make_ca(directory), "own", (), ("127.0.0.1",), directory)
        link.unlink(missing_ok=True)
        link.symlink_to(directory)
        linked = TlsFiles(*(link / each.name for each in (files.ca, files.cert, files.key)))
        contexts.append(rpc_client_ssl_context(linked))
        assert contexts[-1] is rpc_client_ssl_context(files)
    assert contexts[0] is not contexts[1]
    shutil.rmtree(directory)
    assert rpc_client_ssl_context(linked) is contexts[1]
