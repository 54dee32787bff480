"""Runs Debian's etcd as the reference for the Pybernetes store."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import grpc

from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from pybernetes.testing.ports import free_port

START_S = 30.0
TRY_S = 1.0
QUOTA_BYTES = 8 << 30


@dataclass(slots=True)
class EtcdMember:
    """An etcd member and its process, if running."""

    name: str
    directory: Path
    listen: str
    peer_listen: str
    flags: tuple[str, ...] = ()
    process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the process without waiting until it serves."""
        assert self.process is None, f"{self.name} runs already"
        client = f"http://{self.listen}"
        peer = f"http://{self.peer_listen}"
        with (self.directory.parent / f"{self.name}.log").open("ab") as log:
            self.process = subprocess.Popen(
                (
                    *("etcd", "--name", self.name, "--data-dir", str(self.directory)),
                    *("--listen-client-urls", client, "--advertise-client-urls", client),
                    *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                    *("--quota-backend-bytes", str(QUOTA_BYTES), "--log-level", "error"),
                    *self.flags,
                ),
                stdout=log,
                stderr=log,
            )

    def kill(self) -> None:
        """Kill the process with SIGKILL."""
        assert self.process is not None, f"{self.name} does not run"
        self.process.kill()
        self.process.wait()
        self.process = None

    def wait_serving(self) -> None:
        """Wait until the member serves a linearizable read."""
        deadline = time.monotonic() + START_S
        while True:
            with grpc.insecure_channel(self.listen) as channel:
                read = pb_grpc.KVStub(channel).Range
                try:
                    read(pb.RangeRequest(key=b"x"), timeout=TRY_S, wait_for_ready=True)
                except grpc.RpcError:
                    assert time.monotonic() < deadline, f"{self.name} does not serve"
                    continue
                return


@contextmanager
def local_etcd(directory: Path, *, members: int = 1) -> Iterator[list[EtcdMember]]:
    """Run an etcd cluster in a directory for the duration of the context."""
    names = [f"s{number}" for number in range(1, members + 1)]
    peers = {name: f"127.0.0.1:{free_port()}" for name in names}
    cluster = ",".join(f"{name}=http://{address}" for name, address in peers.items())
    etcd_members = [
        EtcdMember(
            name,
            directory / f"etcd-{name}",
            f"127.0.0.1:{free_port()}",
            peers[name],
            ("--initial-cluster", cluster),
        )
        for name in names
    ]
    try:
        for member in etcd_members:
            member.start()
        for member in etcd_members:
            member.wait_serving()
        yield etcd_members
    finally:
        for member in etcd_members:
            if member.process is not None:
                member.kill()
