"""The first phase of `pybernetes explore`: prepares the snapshot from which all runs start.

This phase installs the operator's manifests and the scenario's setup, such as CRDs, in one cluster,
and takes a snapshot of that.
"""

import asyncio
import os
import shutil
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path

from pybernetes.api.core_v1 import Namespace
from pybernetes.client.settle import NotSettledError
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.errors import AlreadyExists, BadRequest, Invalid
from pybernetes.machinery.redaction import Redactor

from ..clusters import ClusterPool
from ..core.states import Ignores
from ..launch import Settings
from ..operator import Command, check_command
from ..snapshot import Snapshot, take
from .observer import decode
from .run import SharedSetup, connect
from .scenario import ExploreError, Options, Scenario, Target
from .tasks import slowdown


async def prepare(
    pool: ClusterPool,
    origin: ClusterSpec | Snapshot,
    scenario: Scenario,
    command: Command,
    options: Options,
) -> SharedSetup:
    """Check the input, do the setup, and return what all runs share.

    `origin` is what the setup starts from: the spec of a new cluster, or an earlier snapshot.
    Raises ValueError and ExploreError.
    """
    ignores = Ignores(options.ignore)
    _check_program(command, options)
    launch_settings = await _launch_settings(options)
    if launch_settings.is_exclusive:
        if (options.jobs or 1) > 1:
            raise ValueError("jobs: must be 1, because the operator has fixed ports on the host")
        options = replace(options, jobs=1)
    snapshot = await _set_up(pool, origin, scenario, options, launch_settings)
    objects = (decode(record.key, record.value, snapshot.spec) for record in snapshot.records)
    initial_objects = dict(filter(None, objects))
    secrets = [obj for key, obj in initial_objects.items() if key.resource == "secrets"]
    return SharedSetup(
        scenario=scenario,
        command=command,
        options=options,
        launch_settings=launch_settings,
        pool=pool,
        snapshot=snapshot,
        initial_objects=initial_objects,
        ignores=ignores,
        redactor=Redactor(secrets),
    )


def _check_program(command: Command, options: Options) -> None:
    """Raise ExploreError if the operator's program does not exist, before any cluster starts."""
    check_command(command)
    program = os.fspath(command[0])
    cwd = Path(options.cwd or "").absolute()
    directories = os.get_exec_path({**os.environ, **(options.env or {})})
    path = os.pathsep.join(str(cwd / directory) for directory in directories)
    if "$(" in program + path:  # `$(VAR)` is expanded only when a run starts, so skip the check
        return
    location = str(cwd / program) if "/" in program else program
    if not shutil.which(location, path=path):
        where = f"from {cwd}" if "/" in program else "on the PATH"
        raise ExploreError(f"cannot run {program}: there is no such executable file {where}")


async def _launch_settings(options: Options) -> Settings:
    """Return how the operator runs, after reading its project. Raises ValueError."""
    project = None
    if options.deploy:
        from ..deploy import read  # slow to import

        project = await asyncio.to_thread(
            read, options.deploy, deployment=options.deployment, namespace=options.namespace
        )
    return Settings(
        deploy=project,
        service_account=options.service_account,
        env=options.env,
        cwd=options.cwd,
        webhook_service=options.webhook_service,
        webhook_port=options.webhook_port,
        host_network=options.host_network,
    )


async def _set_up(
    pool: ClusterPool,
    origin: ClusterSpec | Snapshot,
    scenario: Scenario,
    options: Options,
    launch_settings: Settings,
) -> Snapshot:
    """Return the starting point of all runs."""
    needs_setup = scenario.setup or launch_settings.deploy
    if isinstance(origin, Snapshot) and not needs_setup and origin.namespace == options.namespace:
        return origin
    async with pool.fresh(origin) as spec, connect(spec) as connection:
        try:
            with suppress(AlreadyExists):
                await connection.client.create(Namespace, {"metadata": {"name": options.namespace}})
        except (BadRequest, Invalid) as error:
            raise ValueError(f"namespace: {error.message}") from None
        components = await pool.components(spec)
        settle = partial(components.settle, options.settle_s * slowdown(), ignore_blocked=True)
        if launch_settings.deploy:
            from ..deploy import install

            await install(launch_settings.deploy, connection, options.namespace)
        try:
            await settle()
            if scenario.setup is not None:
                await scenario.setup(Target(spec, connection, options.namespace, settle))
                await settle()
        except NotSettledError as error:
            raise ExploreError(str(error)) from None
        return await take(spec, options.namespace)
