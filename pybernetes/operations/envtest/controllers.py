"""Starts an API server and some controllers in one process, for controller-runtime's envtest."""

import asyncio
from contextlib import AsyncExitStack
from dataclasses import replace

from pybernetes.cluster.pki.issuer import issue, make_ca
from pybernetes.cluster.watcher import Watcher
from pybernetes.component.run import Service
from pybernetes.linux.temporary import temporary_directory
from pybernetes.services.apiserver.config import Config
from pybernetes.services.apiserver.workers import first as apiserver
from pybernetes.services.controller import app as controller
from pybernetes.services.controller.config import Config as ControllerConfig


async def start(
    names: tuple[str, ...], config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack
) -> Service:
    """Start the API server and the controllers in `names`; return the server.

    envtest does not share the key of its client CA, so the controllers' certificate needs another
    CA.
    """
    resources.callback(Watcher().close)
    directory = resources.enter_context(temporary_directory(prefix="pybernetes-envtest-"))
    client = issue(
        make_ca(directory),
        name="system:kube-controller-manager",
        organizations=("system:masters",),
        sans=(),
        directory=directory,
    )
    bundle = directory / "client-cas.crt"
    bundle.write_bytes(b"\n".join(ca.read_bytes() for ca in (config.tls_ca, client.ca) if ca))
    server = await apiserver.start(replace(config, tls_ca=bundle), tasks, resources)
    if names:
        settings = ControllerConfig(
            controllers=names,
            listen="127.0.0.1:0",
            apiserver=config.listen.replace("0.0.0.0", "127.0.0.1"),
            leader_elect=False,
            emulated_version=config.emulated_version,
            feature_gates=config.feature_gates,
            tls_ca=config.tls_cert,  # trust the server's own certificate
            tls_cert=client.cert,
            tls_key=client.key,
        )
        await controller.start(settings, tasks, resources)
    return server
