"""Installs the operator and a scenario's setup in the cluster that all runs are copies of."""

import asyncio
from contextlib import AsyncExitStack, suppress
from functools import partial

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.connection import open_connection
from pybernetes.client.settle import NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import AlreadyExists, BadRequest, Invalid

from ..accounts import FIELD_MANAGER
from ..clusters import ClusterPool
from ..launch import Settings
from ..snapshot import Snapshot, take
from .scenario import ExploreError, Options, Scenario, Target
from .tasks import slowdown


async def launch_settings(options: Options) -> Settings:
    """Return how the operator runs, after reading its project. Raises ValueError."""
    project = None
    if options.deploy:
        from ..deploy import read  # slow to import

        project = await asyncio.to_thread(
            read, options.deploy, deployment=options.deployment, namespace=options.namespace
        )
    return Settings(
        project,
        options.service_account,
        options.env,
        options.cwd,
        options.webhook_service,
        options.webhook_port,
        options.host_network,
    )


async def set_up(
    pool: ClusterPool,
    origin: ClusterSpec | Snapshot,
    scenario: Scenario,
    options: Options,
    launch: Settings,
) -> Snapshot:
    """Return the starting point of all runs."""
    if (
        isinstance(origin, Snapshot)
        and not (scenario.setup or launch.deploy)
        and origin.namespace == options.namespace
    ):
        return origin
    async with AsyncExitStack() as stack:
        spec = await stack.enter_async_context(pool.fresh(origin))
        opening = open_connection(spec.kubeconfig, field_manager=FIELD_MANAGER)
        connection = await stack.enter_async_context(opening)
        try:
            with suppress(AlreadyExists):
                await connection.client.create(Namespace, {"metadata": {"name": options.namespace}})
        except (BadRequest, Invalid) as error:
            raise ValueError(f"namespace: {error.message}") from None
        components = await pool.components(spec)
        settle = partial(components.settle, options.settle_s * slowdown(), ignore_blocked=True)
        if launch.deploy:
            from ..deploy import install

            await install(launch.deploy, connection, options.namespace)
        try:
            await settle()
            if scenario.setup is not None:
                await scenario.setup(Target(spec, connection, options.namespace, settle))
                await settle()
        except NotSettledError as error:
            raise ExploreError(f"setup: {error}") from None
        return await take(spec, options.namespace)
