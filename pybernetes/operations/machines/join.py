"""`pybernetes join`: registers this machine, and fills its data directory.

1. Download the cluster's CA without trusting the server, and check it against the fingerprint in
   the join token. A machine that rejoins needs no token, and uses the CA that it has.
2. Call Join on the cluster's Machines service. It returns the cluster's settings and, for a
   control-plane machine, its keys.
3. If the cluster's epoch has grown since this machine's last join, set the old store data aside.
4. On a worker, call Sync to have its certificates issued.

Every step can be repeated. A machine identifies itself by a secret. That is saved before the
first call, so the cluster recognizes a machine whose join was interrupted.
"""

import asyncio
import http.client
import shutil
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import Final

import orjson

from pybernetes.cluster import launch, store_data
from pybernetes.cluster.pki import issuer, layout, renewal, subjects
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load, save
from pybernetes.component.clock import SystemClock
from pybernetes.component.trust import TlsFiles, insecure_context
from pybernetes.linux.files import replace_file
from pybernetes.linux.temporary import temporary_directory
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import ApiError, Timeout, Unavailable
from pybernetes.primitives.dataclass import dataclass
from pybernetes.rpc.machines import v1_pb2 as pb

from . import client as calls
from . import control_plane_files, fencing, local, old_control_plane, token_text
from .token_text import Token

CA_BYTES_MAX: Final = 64 << 10
CONNECT_TIMEOUT_S: Final = 5.0


class RefusedError(ClusterError):
    """The cluster has not recorded this machine."""


@dataclass(frozen=True, slots=True)
class JoinOptions:
    """The server, token and timeout of a join."""

    host: str
    port: int
    token: Token | None
    """The join token; None when rejoining."""
    timeout_s: float

    @property
    def target(self) -> str:
        """The address of the Machines service."""
        return f"{self.host}:{self.port}"


def join(spec: ClusterSpec, options: JoinOptions, explicit_fields: frozenset[str]) -> None:
    """Register this machine with a cluster, and save the files that `up` needs.

    `explicit_fields` names the settings that the user gave, which override the cluster's. Raises
    ClusterError, OSError.
    """
    target = options.target
    with temporary_directory(prefix="pybernetes-join-") as scratch:
        ca_file = spec.pki / calls.CA
        required_cluster_id = ""
        bundle = b""
        server_time = None
        try:
            bundle, server_time = _download_ca(options)
        except RefusedError:
            # A rejoin without a token already has the CA, and its Join call waits for the server.
            if options.token is not None:
                raise
        if server_time and (problem := clock_problem(SystemClock().now(), server_time, target)):
            raise RefusedError(problem)
        if options.token is not None:
            pinned_ca = _pinned_ca(bundle, options.token, target)
            if _is_first_join(spec):  # so that `leave` can undo an interrupted join
                replace_file(ca_file, pinned_ca, 0o644)
                replace_file(local.servers_file(spec), f"{target}\n".encode())
            elif options.token.fingerprint not in token_text.by_fingerprint(ca_file.read_bytes()):
                # This is another cluster, or its CA was rotated. Its ID tells which.
                required_cluster_id = spec.cluster_id
            ca_file = Path(scratch, calls.CA)
            ca_file.write_bytes(pinned_ca)
        try:
            tls = _tls_for_join(spec, options, ca_file)
            asyncio.run(_call_join(spec, options, explicit_fields, tls, required_cluster_id))
        except ApiError as error:
            raise ClusterError(f"{target}: {error.message}") from error


def _is_first_join(spec: ClusterSpec) -> bool:
    """Return whether this machine has yet to complete its first join."""
    return (spec.data_dir / local.JOINING).exists()


def _tls_for_join(spec: ClusterSpec, options: JoinOptions, ca_file: Path) -> TlsFiles | Path:
    """Return the TLS settings for the call: the CA's path alone, or with a client certificate.

    A control-plane machine that rejoins without a token proves its role with its certificate. A
    machine that rejoins with a token proves that it owns its Node, if that certificate is still
    valid.
    """
    if _is_first_join(spec):
        return ca_file
    if options.token is None:
        return ca_file if spec.worker else fencing.credentials(spec)
    node_certificate = spec.pki / "node-1.crt"
    is_valid = not renewal.has_expired(renewal.expiry(spec)) and issuer.is_issued_by(
        node_certificate, ca_file
    )
    return (
        TlsFiles(ca_file, node_certificate, node_certificate.with_suffix(".key"))
        if is_valid
        else ca_file
    )


def clock_problem(now: datetime, server_time: datetime, target: str) -> str:
    """Return an error if the clocks differ so much that new certificates are not valid yet."""
    if (offset := abs(now - server_time)) <= issuer.BACKDATE:
        return ""
    return (
        f"this machine's clock ({timestamps.format(now)}) is {offset.total_seconds() / 60:.0f}"
        f" minutes {'ahead of' if now > server_time else 'behind'} that of {target}"
        f" ({timestamps.format(server_time)}), and they may differ by at most"
        f" {issuer.BACKDATE.seconds // 60}. Correct the wrong clock, and join again"
    )


def _download_ca(options: JoinOptions) -> tuple[bytes, datetime | None]:
    """Return the CA bundle and the server's time, without trusting the server."""
    target = options.target
    context = insecure_context()
    connection = http.client.HTTPSConnection(
        options.host, options.port, timeout=CONNECT_TIMEOUT_S, context=context
    )
    hint = "`pybernetes token create` on a control-plane machine prints the address and port"
    try:
        connection.request("GET", f"/{calls.CA}")
        response = connection.getresponse()
        bundle = response.read(CA_BYTES_MAX)
    except (OSError, http.client.HTTPException) as error:
        raise RefusedError(f"cannot reach a cluster at {target}: {error}; {hint}") from error
    finally:
        connection.close()
    if response.status != http.HTTPStatus.OK:
        raise RefusedError(
            f"{target} is not a cluster's join port (HTTP {response.status}); {hint}"
        )
    with suppress(ValueError):  # a proxy in front of the server may drop the header
        return bundle, parsedate_to_datetime(response.getheader("Date", "")).astimezone(UTC)
    return bundle, None


def _pinned_ca(bundle: bytes, token: Token, target: str) -> bytes:
    """Return the CA in a bundle that has the token's fingerprint."""
    if (ca := token_text.by_fingerprint(bundle).get(token.fingerprint)) is None:
        raise RefusedError(
            f"the CA at {target} does not match the token's fingerprint: that is another cluster,"
            " or its CA was rotated after the token was created"
        )
    return ca


async def _call_join(
    spec: ClusterSpec,
    options: JoinOptions,
    explicit_fields: frozenset[str],
    tls: TlsFiles | Path,
    required_cluster_id: str,
) -> None:
    """Call the Machines service, and save what it returns.

    If `required_cluster_id` is not empty, a cluster with another ID refuses the join.
    """
    is_first_join = _is_first_join(spec)
    target = options.target
    request = pb.JoinRequest(
        secret=local.secret(spec),
        token=str(options.token or ""),
        name=spec.machine,
        control_plane=not spec.worker,
        report=calls.report(spec),
        subnet=0 if is_first_join else spec.first_subnet,
        cluster_id=required_cluster_id,
    )
    async with calls.connect(target, tls) as client:
        try:
            reply = await client.call(client.stub.Join, request, options.timeout_s)
        except Unavailable, Timeout:
            raise  # not a RefusedError, since the cluster may have recorded the machine
        except ApiError as error:
            raise RefusedError(f"{target}: {error.message}") from error
        if not is_first_join:
            spec = _retire_old_epoch(spec, orjson.loads(reply.settings)["epoch"], target)
        spec = _install_reply(spec, reply, explicit_fields)
        calls.save_servers(spec, reply.servers)
        if spec.worker:
            sync_request = _prepare_first_sync(spec, request)
            sync_reply = await client.call(client.stub.Sync, sync_request, options.timeout_s)
            calls.save(spec, sync_request, sync_reply)
    save(spec)
    (spec.data_dir / local.JOINING).unlink(missing_ok=True)


def _prepare_first_sync(spec: ClusterSpec, join_request: pb.JoinRequest) -> pb.SyncRequest:
    """Return a worker's request for the CA, the key rotation's state and its own certificates."""
    public_keys = {}
    for certificate in subjects.certificates(spec):
        name = certificate.file_name
        public_keys[f"{name}.crt"] = issuer.public_key(spec.pki / f"{name}.key")
    (spec.pki / layout.ROTATION).unlink(missing_ok=True)  # a restore may have undone the rotation
    return pb.SyncRequest(
        secret=join_request.secret,
        report=join_request.report,
        # The request has the worker's current files. It sends an empty one to be given that file,
        # and a public key to be given a certificate.
        certificates={calls.CA: b"", **public_keys, layout.ROTATION: b""},
        epoch=spec.epoch,
    )


def _retire_old_epoch(spec: ClusterSpec, cluster_epoch: int, target: str) -> ClusterSpec:
    """If the cluster was restored, stop this machine's old control plane and set its data aside."""
    if cluster_epoch < max(spec.epoch, spec.fenced_epoch):
        raise RefusedError(f"{target} is from before the cluster was restored; join a current one")
    if cluster_epoch == spec.epoch or spec.worker:
        return spec
    old_control_plane.stop(spec)
    # Save the fence first, so that the old control plane stays off if this join is interrupted.
    save(replace(load(spec.data_dir) or spec, fenced_by=target, fenced_epoch=cluster_epoch))
    replaced_dir = old_control_plane.new_directory(spec.data_dir)
    # copy rather than move: a retried join needs the keys
    shutil.copytree(spec.pki, replaced_dir / spec.pki.name)
    old_control_plane.set_aside(spec.data_dir, replaced_dir)
    print(f"The store data and keys from before the restore are kept in {replaced_dir}")
    return replace(spec, fenced_by="", fenced_epoch=0, store_peers="")


def _install_reply(
    spec: ClusterSpec, reply: pb.JoinReply, explicit_fields: frozenset[str]
) -> ClusterSpec:
    """Write the files in the reply, and return the spec with the cluster's settings."""
    settings = {
        name: value
        for name, value in orjson.loads(reply.settings).items()
        if name not in explicit_fields
    }
    shared = control_plane_files.Shared(settings, dict(reply.environment), dict(reply.files))
    installed = control_plane_files.install(spec, shared)
    environment = spec.environment
    if reply.files:  # only a reply with the cluster's keys has its environment variables
        environment = control_plane_files.with_variables(environment, installed.environment)
        launch_settings = launch.read(spec).settings
        launch.replace_settings(
            spec, control_plane_files.with_variables(launch_settings, installed.environment)
        )
    spec = replace(
        installed,
        environment=environment,
        first_subnet=reply.subnet,
        stores=0 if installed.etcd_servers else spec.stores,
    )
    if _is_first_join(spec) and reply.transport:  # a server of version 0.4.0 sends none
        spec = replace(spec, transport=reply.transport)
    if reply.store_peers:
        spec = replace(spec, store_peers=",".join(reply.store_peers))
        store_data.allow_first_start(spec)
    return spec
