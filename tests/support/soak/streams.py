"""Exec, log and watch clients that disconnect without a goodbye, over REST and gRPC."""

from urllib.parse import urlencode

from .api import PODS, Api

POD = "steady-0"
TOKEN_FILE = "/var/run/secrets/kubernetes.io/serviceaccount/token"
STDOUT, STATUS = b"\1", b"\3"
"""The channels of the exec protocol."""
WRITES_LATE = ["sh", "-c", "echo started; cat; seq 5000"]
"""Writes most of its output after its client has left. It must exit: nothing kills it."""


def disconnect(api: Api) -> None:
    """Start each kind of stream, read its first output, and drop the connection."""
    with api.websocket(_exec_path(WRITES_LATE, stdin="true")) as stream:
        while (message := stream.recv()) == STDOUT:
            pass
        assert message.startswith(STDOUT + b"started"), message
    with api.websocket(_exec_path(["seq", "5000"], tty="true")):
        pass
    api.abandon(f"{PODS}/{POD}/log?follow=true")
    api.abandon(f"{PODS}?watch=true")
    pod = {"namespace": "default", "name": POD}
    with api.grpc() as client:
        log = client("core.v1.Pods/Logs", {**pod, "follow": True})
        output = client("core.v1.Pods/Exec", [{"start": {**pod, "command": WRITES_LATE}}])
        assert next(log).text.startswith("1\n")
        assert next(output).stdout.startswith(b"started")


def read_token(api: Api) -> str:
    """Return the service account token of a long-running pod."""
    output = b""
    with api.websocket(_exec_path(["cat", TOKEN_FILE])) as stream:
        while (message := stream.recv()) and not message.startswith(STATUS):
            output += message.removeprefix(STDOUT)
    return output.decode()


def _exec_path(command: list[str], **options: str) -> str:
    query = urlencode({"command": command, "stdout": "true", **options}, doseq=True)
    return f"{PODS}/{POD}/exec?{query}"
