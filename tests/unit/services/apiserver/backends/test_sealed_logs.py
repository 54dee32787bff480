"""A sealed log opens only for its own pod, so that RBAC on pods/log decides who reads it."""

import base64

import pytest

from pybernetes.machinery.errors import BadRequest
from pybernetes.services.apiserver.auth.signing import Signer
from pybernetes.services.apiserver.backends.sealed_logs import SealedLogs


def test_a_sealed_log_opens_only_for_its_pod_and_in_its_cluster():
    logs = SealedLogs(None, Signer())
    other_cluster = SealedLogs(None, Signer())
    sealed = logs.seal("shop", "db-0", b"password\n")
    assert b"password" not in base64.urlsafe_b64decode(sealed)
    assert logs.open("shop", "db-0", sealed) == b"password\n"
    for opener, *arguments in (
        (logs, "mine", "db-0", sealed),
        (logs, "shop", "db-1", sealed),
        (logs, "shop", "db-0", "é"),
        (logs, "shop", "db-0", "AAAA"),
        (other_cluster, "shop", "db-0", sealed),
    ):
        with pytest.raises(BadRequest, match="the sealed log is not of pod"):
            opener.open(*arguments)
