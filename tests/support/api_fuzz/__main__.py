"""Fuzzes an API server that it starts itself, for a given time, and reports the findings."""

import argparse
import json
import sys
import tempfile
from pathlib import Path

import grpc

from pybernetes.schema import scheme

from ..apiserver_process import ADMIN, ApiServerProcess, running_apiserver
from . import definition
from .calls import fuzz_calls
from .requests import Operations
from .run import Report, fuzz

REST_SHARE = 0.8
"""The share of the time spent on REST; the remainder is for gRPC."""

LOG_ERROR_MARKERS = ("Traceback", "request failed", '"level":"error"')


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.support.api_fuzz")
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--seed", default="1")
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        running_apiserver(Path(directory), "pybernetes") as server,
    ):
        report = run(server, seed=arguments.seed, seconds=arguments.seconds)
    lines = [*report.problems, f"{report.requests} requests: {dict(report.statuses)}"]
    lines.append(f"{report.calls.total()} calls: {dict(report.calls)}")
    sys.stdout.write("\n".join(lines) + "\n")
    return bool(report.problems)


def run(server: ApiServerProcess, *, seed: str, seconds: float) -> Report:
    """Fuzz a server; errors in its log also count as problems."""
    status, _ = server.request("POST", definition.PATH, definition.definition())
    assert status == 201
    server.kubectl("wait", "--for=condition=Established", f"crd/oddities.{definition.GROUP}")
    _, document = server.request("GET", "/openapi/v2")
    server.request("POST", "/api/v1/namespaces", {"metadata": {"name": "fuzz"}})
    operations = Operations(document, scheme.load())
    report = fuzz(server.connect, operations, seed=seed, seconds=seconds * REST_SHARE)
    with _channel(server) as channel:
        grpc_report = fuzz_calls(
            channel, scheme.load(), seed=seed, seconds=seconds * (1 - REST_SHARE)
        )
    report.problems += grpc_report.problems
    report.calls = grpc_report.statuses
    for line in server.log("apiserver").splitlines():
        if any(word in line for word in LOG_ERROR_MARKERS):
            report.problems.append(f"logged: {json.dumps(line)[:3_000]}")
    return report


def _channel(server: ApiServerProcess) -> grpc.Channel:
    files = server.certificates[ADMIN]
    credentials = grpc.ssl_channel_credentials(
        files.ca.read_bytes(), files.key.read_bytes(), files.cert.read_bytes()
    )
    return grpc.secure_channel(f"127.0.0.1:{server.grpc_port}", credentials)


if __name__ == "__main__":
    sys.exit(main())
