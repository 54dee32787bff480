"""API servers of any release, for the tests of this directory."""

from contextlib import ExitStack

import pytest

from tests.support.api_session import ApiSession
from tests.support.apiserver_process import ApiServerProcess

BASELINE = {"name": "baseline", "labels": {"pod-security.kubernetes.io/enforce": "baseline"}}


@pytest.fixture(scope="module")
def start(tmp_path_factory):
    """Return a function that starts a server, by default ours with some flags, for this module."""
    with ExitStack() as running:

        def start(*flags, server=None):
            server = server or ApiServerProcess(tmp_path_factory.mktemp("api"), "pybernetes")
            server.flags = flags
            running.callback(server.stop_all)
            server.start_store()
            server.start_apiserver()
            running.callback((session := ApiSession(server)).close)
            session.post("/api/v1/namespaces", {"metadata": BASELINE})
            return session

        yield start
