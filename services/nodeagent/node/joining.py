"""TLS bootstrapping: how a node obtains its certificates from the cluster.

A new node uses its bootstrap kubeconfig to request a client certificate. With that, it requests a
serving certificate, and rotates both before they expire. The certificates are stored in `pki/` in
the data directory, and a generated kubeconfig refers to them. Source: Kubernetes,
cmd/kubelet/app/server.go and pkg/kubelet/certificate/bootstrap.
"""

import asyncio
import random
from base64 import b64encode
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final

import grpc

from pybernetes.client import kubeconfig as kubeconfigs
from pybernetes.client.kubeconfig import KubeconfigError, TokenAccess
from pybernetes.client.objects import ObjectsClient
from pybernetes.client.signing_requests import ByClient, Refused
from pybernetes.component.clock import Clock
from pybernetes.component.config import ConfigError
from pybernetes.component.rpc import connections
from pybernetes.component.tls import TlsFiles
from pybernetes.contracts.signers import PREVIOUS_CERTIFICATE
from pybernetes.formats import yaml_values
from pybernetes.logs import get_logger
from pybernetes.machinery.errors import ApiError
from pybernetes.uninterrupted import in_thread

from ..config import Config
from ..core.node.certificates import CLIENT, SERVING, Purpose, request_tree, rotation_deadline
from .csr_client import BootstrapTokenClient, CsrClient
from .key_files import KeyFiles, write

RETRY_MIN_S: Final = 1.0
RETRY_MAX_S: Final = 60.0
CLOCK_CHECK_S: Final = 10.0
"""Interval for checking the wall clock, since a sleep does not count suspended time."""

log = get_logger("joining")


async def bootstrap_credentials(
    config: Config, clock: Clock, kubeconfig_path: Path
) -> tuple[str, TlsFiles, TlsFiles, Path]:
    """Join the cluster unless the node has a valid certificate, and return its credentials.

    The result is the API server's address, the client's TLS files, the serving TLS files, and their
    directory. Until the cluster issues a serving certificate, a *provisional* one is self-signed.
    `kubeconfig_path` is the node's generated kubeconfig. Raises ConfigError.
    """
    directory = kubeconfig_path.parent / "pki"
    directory.mkdir(parents=True, exist_ok=True, mode=0o700)
    client_files = KeyFiles(directory, CLIENT)
    serving_files = KeyFiles(directory, SERVING)
    validity = client_files.validity()
    has_joined = await in_thread(kubeconfig_path.exists)
    has_certificate = validity is not None and clock.now() < validity.not_after
    try:
        if not (has_certificate and has_joined):
            await _join(config, clock, client_files, kubeconfig_path)
        access = kubeconfigs.load(directory, kubeconfig_path)
    except KubeconfigError as error:
        raise ConfigError(f"--bootstrap-kubeconfig: {error}") from error
    if access.tls is None or isinstance(access.tls, Path):  # a Path is a CA without a certificate
        raise ConfigError(f"{kubeconfig_path}: a node needs https and a client certificate")
    if serving_files.is_provisional:
        await in_thread(serving_files.self_sign, _hosts(config), clock.now())
    ca = access.tls.ca
    # `current` is one file with both the certificate and its key, so it is passed twice.
    return (
        access.target,
        TlsFiles(ca, cert=client_files.current, key=client_files.current),
        TlsFiles(ca, cert=serving_files.current, key=serving_files.current),
        directory,
    )


async def _join(config: Config, clock: Clock, files: KeyFiles, kubeconfig_path: Path) -> None:
    """Request a client certificate with the bootstrap token, and write the kubeconfig."""
    if config.bootstrap_kubeconfig is None:
        raise ConfigError(
            f"the certificate in {files.current} has expired: set --bootstrap-kubeconfig"
        )
    access = kubeconfigs.load_token(kubeconfig_path.parent / "pki", config.bootstrap_kubeconfig)
    log.info("joining", server=access.server, node=config.node_name)
    await _request_until_signed(CLIENT, config, clock, files, BootstrapTokenClient(access))
    await in_thread(_write_kubeconfig, kubeconfig_path, access, files.current)


async def renew(
    directory: Path,
    errors: Counter[str],
    config: Config,
    client: ObjectsClient,
    channel: grpc.aio.Channel,
    clock: Clock,
) -> None:
    """Rotate both certificates until cancelled, and count failed attempts in `errors`."""
    reloaders = {
        CLIENT: lambda: connections.renew(channel),
        SERVING: lambda: None,  # servers reload the certificate themselves
    }
    async with asyncio.TaskGroup() as tasks:
        for purpose, on_rotated in reloaders.items():
            files = KeyFiles(directory, purpose)
            # Each call adds 1 to `errors[purpose.file_name]`.
            on_error = partial(errors.update, [purpose.file_name])
            work = _keep_renewed(
                purpose,
                config=config,
                clock=clock,
                files=files,
                csr_client=ByClient(client),
                on_rotated=on_rotated,
                on_error=on_error,
            )
            tasks.create_task(work, name=f"renew-{purpose.file_name}")


async def _keep_renewed(
    purpose: Purpose,
    config: Config,
    clock: Clock,
    files: KeyFiles,
    csr_client: CsrClient,
    on_rotated: Callable[[], None],
    on_error: Callable[[], None],
) -> None:
    """Request a new certificate whenever the current one is due for rotation."""
    rng = random.Random()
    while True:
        validity = files.validity()
        if validity is not None and not files.is_provisional:
            due = rotation_deadline(validity.not_before, validity.not_after, jitter=rng.random())
            while (remaining_s := (due - clock.now()).total_seconds()) > 0:  # noqa: ASYNC110
                await asyncio.sleep(min(remaining_s, CLOCK_CHECK_S))
        await _request_until_signed(purpose, config, clock, files, csr_client, on_error)
        on_rotated()


async def _request_until_signed(
    purpose: Purpose,
    config: Config,
    clock: Clock,
    files: KeyFiles,
    csr_client: CsrClient,
    on_error: Callable[[], None] = lambda: None,
) -> None:
    """Request a certificate until one is issued, and install it."""
    delay_s = RETRY_MIN_S
    while True:
        try:
            await _request_once(purpose, config, clock, files, csr_client)
        except Refused as error:
            log.error("no certificate", why=str(error))
            # The CSR was denied or has failed for good. A new key leads to a new CSR.
            await in_thread(files.discard_pending_key)
        except (ApiError, TimeoutError, OSError) as error:  # OSError: also a full disk
            log.warning(
                "cannot create a CertificateSigningRequest",
                why=str(error) or "the CertificateSigningRequest was not approved",
            )
        else:
            log.info("certificate renewed", purpose=purpose.file_name)
            return
        on_error()
        await asyncio.sleep(delay_s)
        delay_s = min(2 * delay_s, RETRY_MAX_S)


async def _request_once(
    purpose: Purpose, config: Config, clock: Clock, files: KeyFiles, csr_client: CsrClient
) -> None:
    """Submit one CertificateSigningRequest (CSR), wait for its certificate, and install that."""
    hosts = _hosts(config) if purpose is SERVING else ()
    key = await in_thread(files.pending_key)
    csr = await in_thread(request_tree, purpose, config.node_name, hosts, key)
    if purpose is SERVING and not files.is_provisional:
        # The previous certificate proves that this is a renewal, which needs no manual approval.
        csr["metadata"]["annotations"] = {PREVIOUS_CERTIFICATE: files.certificate()}
    name = csr["metadata"]["name"]
    log.info("requesting a certificate", purpose=purpose.file_name, request=name)
    await in_thread(files.replace, await csr_client.sign(csr), clock.now())


def _hosts(config: Config) -> tuple[str, ...]:
    return config.node_name, config.node_ip


def _write_kubeconfig(path: Path, access: TokenAccess, certificate: Path) -> None:
    """Write the node's kubeconfig. Blocks."""
    user = {"client-certificate": str(certificate), "client-key": str(certificate)}
    settings = {"name": kubeconfigs.NODE_SETTINGS, "extension": dict(access.node_settings)}
    cluster = {
        "server": access.server,
        "certificate-authority-data": b64encode(access.ca.read_bytes()).decode(),
        "extensions": [settings],
    }
    tree = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "cluster", "cluster": cluster}],
        "users": [{"name": "node", "user": user}],
        "contexts": [{"name": "node", "context": {"cluster": "cluster", "user": "node"}}],
        "current-context": "node",
    }
    write(path, yaml_values.dump(tree).encode())
