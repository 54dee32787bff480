"""Distinct large requests, refused or accepted and then deleted, leave bounded memory."""

import random
from pathlib import Path

import grpc

from tests.support.apiserver_process import ADMIN, running_apiserver
from tests.support.typed_client import TypedClient, secure_channel

MIB = 1 << 20
REQUESTS = 240
GROWTH_MAX = 96 * MIB
"""32 MiB of history, 8 MiB of memoized results, and free heap that is not yet returned."""

PATH = "/api/v1/namespaces/default/configmaps"


def resident_bytes(pid):
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) << 10


def test_large_requests_leave_bounded_memory(tmp_path):
    rng = random.Random(0)
    with (
        running_apiserver(tmp_path, "pybernetes") as server,
        secure_channel(f"127.0.0.1:{server.grpc_port}", server.certificates[ADMIN]) as channel,
    ):
        client = TypedClient(channel)

        def over_rest(body):
            status, _ = server.request("POST", PATH, body)
            assert status in (201, 422)
            return status == 201

        def over_grpc(body):
            try:
                client("core.v1.ConfigMaps/Create", body)
            except grpc.RpcError as error:
                if error.code() != grpc.StatusCode.INVALID_ARGUMENT:
                    raise
                return False
            return True

        before = resident_bytes(server.pid("apiserver"))
        for number in range(REQUESTS):
            text = f"{number}".ljust(MIB - 100, "x")
            metadata, data = rng.choice(
                [
                    ({"labels": {"a": text}}, {}),
                    ({"labels": {text: "a"}}, {}),
                    ({"finalizers": [text]}, {}),
                    ({}, {"a": text}),
                ]
            )
            body = {"metadata": {"name": "large", "namespace": "default", **metadata}, "data": data}
            assert rng.choice([over_rest, over_grpc])(body) == bool(data)
            if data:
                assert server.request("DELETE", f"{PATH}/large")[0] == 200
        assert resident_bytes(server.pid("apiserver")) - before < GROWTH_MAX
