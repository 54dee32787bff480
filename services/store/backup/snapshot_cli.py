"""`pybernetes-store snapshot`: save, inspect and restore backups."""

import argparse
import asyncio
import json
import os
import sys
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import IO, BinaryIO

import grpc

from pybernetes.component.config import check_address
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles, tls_files
from pybernetes.linux.files import sync
from pybernetes.linux.output_files import require_replaceable
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc

from ..config import members
from ..core.snapshot import MAGIC
from ..storage.directory import WrongDirectory
from ..storage.disk import DiskFailed
from . import backups
from .backups import CorruptBackup, Restore

PROGRAM = "pybernetes-store snapshot"
SAVE_TIMEOUT_S = 3_600.0
"""Timeout for a save; generous for data that fits in memory."""


def main(argv: Sequence[str]) -> int:
    """Run a subcommand; return 0 on success, 1 on failure, 2 on a usage error."""
    arguments = build_parser().parse_args(argv)
    try:
        text: str = arguments.run(arguments)
    except (CorruptBackup, WrongDirectory, DiskFailed, OSError, ValueError) as error:
        sys.stderr.write(f"{PROGRAM}: {error}\n")
        return 1
    except grpc.RpcError as error:
        sys.stderr.write(f"{PROGRAM}: {arguments.endpoint}: {error.details()}\n")
        return 1
    sys.stdout.write(text + "\n")
    return 0


def build_parser() -> argparse.ArgumentParser:
    """Return the parser of the subcommands; docs/cli.md is generated from it."""
    parser = argparse.ArgumentParser(
        prog=PROGRAM, description="Back up and restore the store.", allow_abbrev=False
    )
    commands = parser.add_subparsers(required=True, metavar="save | status | restore")
    save = commands.add_parser("save", help="Save a snapshot of a running member to a file.")
    save.add_argument(
        "--endpoint", default="127.0.0.1:2379", help="address of the member (default %(default)s)"
    )
    for name, description in (
        ("ca", "CA certificate"),
        ("cert", "client certificate"),
        ("key", "private key"),
    ):
        save.add_argument(f"--tls-{name}", type=Path, metavar="PATH", help=f"{description} (PEM)")
    status = commands.add_parser(
        "status", help="Verify a snapshot; print hash, revision, keys and size."
    )
    status.add_argument("--json", action="store_true", help="print JSON")
    restore = commands.add_parser(
        "restore", help="Create a member's data directory from a snapshot."
    )
    restore.add_argument("--name", required=True, help="name of the member to restore")
    restore.add_argument("--initial-cluster", required=True, help="all members, as name=host:port")
    restore.add_argument("--data-dir", required=True, type=Path, help="new directory to create")
    restore.add_argument("--initial-cluster-token", default="", help="token of the new cluster")
    restore.add_argument("--tls", action="store_true", help="the members will use TLS")
    restore.add_argument("--bump-revision", type=int, default=0, help="add this to the revision")
    restore.add_argument(
        "--mark-compacted", action="store_true", help="compact, so that existing watchers relist"
    )
    for command, run in ((save, _save), (status, _status), (restore, _restore)):
        command.add_argument("file", type=Path, metavar="FILE", help="snapshot file")
        command.set_defaults(run=run)
    return parser


def _save(arguments: argparse.Namespace) -> str:
    check_address(arguments.endpoint, "--endpoint")
    tls = tls_files(arguments.tls_ca, arguments.tls_cert, arguments.tls_key)
    require_replaceable(arguments.file, "a snapshot of the store", _is_snapshot)
    partial_file = arguments.file.with_name(arguments.file.name + ".part")
    asyncio.run(_download(arguments.endpoint, tls, partial_file))
    status = backups.status(partial_file)
    partial_file.replace(arguments.file)
    return f"saved revision {status.revision}, {status.keys} keys, {status.bytes} bytes"


def _is_snapshot(file: IO[bytes]) -> bool:
    magic_of_any_version, _, _ = MAGIC.rpartition(b" ")
    return file.read(len(magic_of_any_version)) == magic_of_any_version


async def _download(endpoint: str, tls: TlsFiles | None, path: Path) -> None:
    async with dial(endpoint, tls) as channel:
        stub = rpc_pb2_grpc.MaintenanceStub(channel)
        with _create_private_file(path) as file:
            async for response in stub.Snapshot(pb.SnapshotRequest(), timeout=SAVE_TIMEOUT_S):
                file.write(response.blob)
            file.flush()
            sync(file.fileno())


def _create_private_file(path: Path) -> BinaryIO:
    """Create a file that only its owner can read: a backup contains every Secret."""
    path.unlink(missing_ok=True)  # an interrupted attempt may have left it with another mode
    return open(path, "xb", opener=partial(os.open, mode=0o600))


def _status(arguments: argparse.Namespace) -> str:
    status = backups.status(arguments.file)
    if arguments.json:
        return json.dumps(
            {
                "hash": status.hash,
                "revision": status.revision,
                "totalKey": status.keys,
                "totalSize": status.bytes,
            }
        )
    return f"{status.hash:08x}, {status.revision}, {status.keys}, {status.bytes} B"


def _restore(arguments: argparse.Namespace) -> str:
    addresses = members(arguments.initial_cluster.split(","))
    if arguments.name not in addresses:
        raise ValueError(f"--name: {arguments.name!r} is not in --initial-cluster")
    cluster_id = asyncio.run(
        backups.restore(
            arguments.file,
            Restore(
                name=arguments.name,
                members=addresses,
                data_dir=arguments.data_dir,
                is_tls=arguments.tls,
                token=arguments.initial_cluster_token,
                bump_revision=arguments.bump_revision,
                mark_compacted=arguments.mark_compacted,
            ),
        )
    )
    return f"restored {arguments.name} of cluster {cluster_id:x} to {arguments.data_dir}"
