"""A live API server responds to every fuzzed request, and never with a 500.

PYBERNETES_FUZZ_SEED and PYBERNETES_FUZZ_S set the seed and the duration.
"""

import os
from pathlib import Path

from tests.support.api_fuzz.__main__ import run
from tests.support.apiserver_process import running_apiserver

SEED = os.environ.get("PYBERNETES_FUZZ_SEED", "1")
SECONDS = float(os.environ.get("PYBERNETES_FUZZ_S", "10"))


def test_fuzzed_requests_cause_no_server_errors(tmp_path: Path) -> None:
    with running_apiserver(tmp_path, "pybernetes") as server:
        report = run(server, seed=SEED, seconds=SECONDS)
    assert report.problems == []
    assert report.requests > 10 * SECONDS
    assert report.statuses[201] > 0


def test_invalid_json_patch_of_scale_is_rejected(tmp_path: Path) -> None:
    sets = "/apis/apps/v1/namespaces/default/replicasets"
    pod = {"containers": [{"name": "c", "image": "i"}]}
    template = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    replica_set = {"metadata": {"name": "web"}, "spec": spec}
    types = {"Content-Type": "application/json-patch+json"}
    with running_apiserver(tmp_path, "pybernetes") as server:
        assert server.request("POST", sets, replica_set)[0] == 201
        for path, value in (("/spec", []), ("/spec/replicas", "many"), ("/kind", "Pod")):
            patch = [{"op": "add", "path": path, "value": value}]
            status, error = server.request("PATCH", f"{sets}/web/scale", patch, headers=types)
            assert (status, error["reason"]) == (422, "Invalid"), error
        patch = [{"op": "add", "path": "/spec/replicas", "value": 3}]
        status, scaled = server.request("PATCH", f"{sets}/web/scale", patch, headers=types)
        assert (status, scaled["spec"]) == (200, {"replicas": 3})
