"""Performs the steps of a history on one side. Each returns what its client has seen."""

import hashlib
import re
import socket
import struct
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

import orjson

from tests.support.machines.kubernetes_machine import NODE

from .histories import DATA, NAME, Json
from .images import PLAIN
from .sides import Side

TIMEOUT_S = 30
FINALIZER = "example.com/compare"
"""It keeps a deleted pod, so that its last status can be read."""
SERVER_PORT = 8100
UPLOAD_BYTES = 20 << 20
COMMANDS: tuple[tuple[tuple[str, ...], str, str], ...] = (
    ((), "echo out; echo error >&2; exit 3", ""),
    ((), "kill -KILL $$", ""),
    ((), "look", ""),
    ((), "cat; echo no input", "ignored"),
    (("-i",), "sha256sum", "line\n" * 200_000),
    (("-i",), "head -n 1", "line\n" * 200_000),
    ((), "yes | head -c 3000000", ""),
    ((), "sleep 60 >/dev/null 2>&1 & echo started", ""),
)
"""Flags of `kubectl exec`, a script and its input."""
LOG_QUERIES = ("tailLines=2", "tailLines=0", "limitBytes=25", "previous=true", "container=absent")


class Player:
    """The steps for one pod."""

    def __init__(self, side: Side, name: str) -> None:
        self.side = side
        self.name = name

    def _send(self, method: str, path: str, body: Any = None) -> list[str]:
        named = orjson.loads(orjson.dumps(body).replace(NAME.encode(), self.name.encode()))
        status, reply = self.side.request(method, path.replace(NAME, self.name), named)
        assert status < 400 or (status == 404 and path.startswith("configmaps/")), reply
        return []

    def _kubectl(self, *words: str, stdin: str = "") -> list[str]:
        try:
            result = self.side.machine.attempt("kubectl", *words, stdin=stdin, timeout_s=TIMEOUT_S)
        except AssertionError:
            return ["no answer"]
        out = result.stdout if len(result.stdout) < 1 << 16 else _digest(result.stdout.encode())
        errors = [each for each in result.stderr.splitlines() if not re.match(r"[EIW]\d{4} ", each)]
        return [f"exit: {result.returncode}", *out.splitlines(), *(f"stderr: {x}" for x in errors)]

    def _shell(self, container: str, script: str, *flags: str, stdin: str = "") -> list[str]:
        words = ("exec", self.name, "-c", container, *flags, "--", "sh", "-c", script)
        return self._kubectl(*words, stdin=stdin)

    def create_references(self) -> list[str]:
        """A waiting pod gets its volume last, or a quick node would miss the other object."""
        encoded = {key: b64encode(value.encode()).decode() for key, value in DATA.items()}
        objects = [("secrets", encoded), ("configmaps", DATA)]
        versions = self.side.versions[self.name]
        volumes = versions[0]["spec"].get("volumes", []) if versions else []
        if any("secret" in volume for volume in volumes):
            objects.reverse()
        for path, data in objects:
            self._send("POST", path, {"metadata": {"name": NAME}, "data": data})
        return []

    def create(self, spec: Json) -> list[str]:
        meta = {"name": NAME, "labels": {"app": "a"}, "finalizers": [FINALIZER]}
        return self._send("POST", "pods", {"metadata": meta, "spec": {**spec, "nodeName": NODE}})

    def patch(self, spec: Json) -> list[str]:
        return self._send("PATCH", f"pods/{NAME}", {"spec": spec})

    def update(self, data: Json) -> list[str]:
        self._send("PATCH", f"configmaps/{NAME}", {"data": data})
        return self._send("PATCH", f"pods/{NAME}", {"metadata": {"labels": {"new": "label"}}})

    def look(self) -> list[str]:
        return self._shell("main", "look")

    def delete(self) -> list[str]:
        return self._send("DELETE", f"pods/{NAME}")

    def discard(self) -> None:
        """Remove the pod, in whatever state."""
        self.side.request("PATCH", f"pods/{self.name}", {"metadata": {"finalizers": None}})
        self.side.request("DELETE", f"pods/{self.name}?gracePeriodSeconds=0")

    def touch(self, container: str, probe: str) -> list[str]:
        self._shell(container, f"touch /dev/shm/{container}.{probe}")  # it may end the container
        return []

    def remove(self, container: str, probe: str) -> list[str]:
        return self._shell(container, f"rm /dev/shm/{container}.{probe}")

    def finish(self, container: str, code: int) -> list[str]:
        self._shell(container, f"echo {code} >/dev/shm/{container}.exit")
        return []

    def exec(self, choice: int) -> list[str]:
        if (choice := choice % (len(COMMANDS) + 2)) < len(COMMANDS):
            flags, script, stdin = COMMANDS[choice]
            return self._shell("main", script, *flags, stdin=stdin)
        if choice == len(COMMANDS):
            return self._kubectl("exec", self.name, "-c", "main", "--", "absent")
        script = "echo started; cat; touch /dev/shm/ended"
        with self._background(
            "exec", "-i", self.name, "-c", "main", "--", "sh", "-c", script
        ) as it:
            first = it.stdout.readline() if it.stdout else ""
        wait = "for _ in 1 2 3 4 5; do [ -e /dev/shm/ended ] && exit; sleep 1; done; false"
        return [first, *self._shell("main", wait)]  # after the client has hung up

    def attach(self) -> list[str]:
        with self._background("attach", "-iq", self.name, "-c", "main") as it:
            assert it.stdin is not None
            assert it.stdout is not None
            with suppress(BrokenPipeError):
                print("typed", file=it.stdin, flush=True)
            return [it.stdout.readline()]

    def cp(self, choice: int) -> list[str]:
        with TemporaryDirectory() as name:
            (top := Path(name, "sent")).mkdir()
            (top / "file").write_bytes(Random(choice).randbytes(choice * 2000))
            remote = f"{self.name}:{('/dev/shm/copy', '/absent/copy')[choice % 4 == 0]}"
            seen = self._kubectl("cp", "-c", "main", str(top), remote)
            if seen == ["exit: 0"]:
                seen += self._kubectl("cp", "-c", "main", remote, f"{name}/received")
            seen = [x for x in seen if "removing leading" not in x]  # kubectl may exit before it
            return seen + [_digest(x.read_bytes()) for x in Path(name).glob("received/*")]

    def port_forward(self, choice: int) -> list[str]:
        request = (b"refuse", b"refuse", b"download", b"echo", b"closed")[choice % 5]
        ports = (f":{SERVER_PORT}", ":1")
        with self._background("port-forward", "--address=127.0.0.1", self.name, *ports) as it:
            lines = [it.stdout.readline() if it.stdout else "" for _ in ports]
            if not (found := re.findall(r":(\d+) -> ", "".join(lines))):
                return ["not forwarded"]
            port, closed = map(int, found)
            first = self._ask(closed if request == b"closed" else port, request)
            return [first, f"then {self._ask(port, b'echo')}"]

    def _ask(self, port: int, request: bytes) -> str:
        with self.side.machine.socket() as client:
            client.settimeout(TIMEOUT_S / 3)
            try:
                client.connect(("127.0.0.1", port))
                client.sendall(request + b"\nhello")
                if request == b"refuse":  # the pod hangs up during an upload
                    with suppress(OSError):
                        client.sendall(bytes(UPLOAD_BYTES))
                    return ""
                if request == b"download":  # the client hangs up
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                return repr(client.recv(5, socket.MSG_WAITALL))
            except TimeoutError:
                return "no answer"
            except OSError:
                return repr(b"")

    def logs(self, choice: int) -> list[str]:
        query = f"{LOG_QUERIES[choice % len(LOG_QUERIES)]}&container=main"
        status, body = self.side.request("GET", f"pods/{self.name}/log?{query}")
        return [str(status), *body.decode().splitlines()]

    def debug(self, choice: int) -> list[str]:
        container = {"name": f"debug-{choice}", "image": PLAIN, "command": ["look"]}
        container["targetContainerName"] = ("", "main")[choice % 2]
        patch = {"spec": {"ephemeralContainers": [container]}}
        return self._send("PATCH", f"pods/{NAME}/ephemeralcontainers", patch)

    @contextmanager
    def _background(self, *words: str) -> Iterator[subprocess.Popen[str]]:
        pipe = subprocess.PIPE
        command = ("timeout", "--foreground", str(TIMEOUT_S), "kubectl")
        options: Json = {"stdin": pipe, "stdout": pipe, "stderr": subprocess.DEVNULL}
        with suppress(BrokenPipeError), self.side.machine.start(*command, *words, **options) as it:
            try:
                yield it
            finally:
                it.terminate()


def _digest(data: bytes) -> str:
    return f"{len(data)} bytes, {hashlib.sha256(data).hexdigest()[:16]}"
