"""An in-process cluster: all services as tasks of the running event loop, for fast tests.

The services use the same flags, sockets and TLS as in separate processes. The differences: a crash
of one service stops the cluster, there is nothing to `kill -9`, and pods always share the host's
network, as with `--rootless-network host`.
"""

import asyncio
import importlib
import os
import shutil
import socket
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Iterator,
    Mapping,
)
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import Context
from dataclasses import field, replace
from functools import partial
from pathlib import Path
from typing import Any

from pybernetes import logs
from pybernetes.component import config as configuration
from pybernetes.component import log_queue
from pybernetes.component.clock import SystemClock, cluster_clock, use_cluster_clock
from pybernetes.component.run import RestartRequested, Service, serve
from pybernetes.linux import activation
from pybernetes.linux.activation import Activation
from pybernetes.linux.descriptors import USUAL_LIMIT, raise_descriptor_limit
from pybernetes.logs import write_to
from pybernetes.primitives.dataclass import dataclass

from . import data_dirs, networks, node_timeouts, platforms, ports, preflight
from .children import STOP_ORDER
from .errors import with_log_path
from .kubeconfig import render
from .listeners import Listeners
from .pki.layout import CA_NAMES, SHARED_KEYS, SIGNING_KEY
from .pki.subjects import certificates
from .plan import AUTOSCALER, Process, node_process, processes
from .programs import MODULES
from .settings import HOST
from .spec import ClusterError, ClusterSpec, marked_nodes

FAST_FLAGS = {
    "store-1": "--unsafe-no-fsync",
    "controller": "--leader-elect=false",
    "scheduler": "--leader-elect=false",
}
"""Flags that turn off slow features that an in-process cluster does not need."""
CRASH_DRAIN_S = 1.0
"""How long a crashed service may take to drain."""


@asynccontextmanager
async def running(
    template: ClusterSpec,
    keys: Path,
    restore: Callable[[ClusterSpec], Awaitable[None]] | None = None,
    node_flags: tuple[str, ...] = (),
) -> AsyncIterator[ClusterSpec]:
    """Run a new cluster for the duration of a block; yield its spec once it is ready.

    The cluster gets free CIDRs and ports, regardless of `template`. Certificates are cached in the
    directory `keys` for the next cluster. If `keys` holds a CA or a signing key (the files in
    SHARED_KEYS), they are used instead of newly generated ones.

    `restore` may write the store's data before the start. Each node agent also gets `node_flags`.
    Raises ClusterError if a service crashes, also during the block.
    """
    raise_descriptor_limit(USUAL_LIMIT)
    with ExitStack() as resources:
        spec = _allocate_addresses(preflight.with_node_groups(template), resources)
        for directory in (spec.logs, keys):
            directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        _install_certificates(spec, keys)
        plans = processes(spec)
        sockets = resources.enter_context(_listening(plans))
        if restore is not None:
            await restore(spec)
        crashes = _Crashes()
        services = _Services(spec, crashes, node_flags)
        try:
            for plan in plans:
                services.start(plan, sockets[plan.name])
            # Check all again after each wait: a service can stop being ready, and nodes can be
            # added.
            while waiting := [service for service in services if not service.ready.is_set()]:
                await waiting[0].ready.wait()
            yield spec
        except asyncio.CancelledError:
            if not crashes.errors:  # otherwise a crash caused the cancellation, and is raised below
                raise
        finally:
            await crashes.run_uncancelled(services.stop())
            for service in services:
                if service.plan.name.startswith("node-"):
                    await _remove_pods(service)
        if crashes.errors:
            raise crashes.errors[0]


class _Crashes:
    """Collects service crashes. The first one cancels the block that uses the cluster."""

    def __init__(self) -> None:
        self.errors: list[ClusterError] = []
        self._block_task = asyncio.current_task()
        self._has_block_ended = False

    def record(self, error: ClusterError) -> None:
        self.errors.append(error)
        is_first_crash = len(self.errors) == 1
        if self._block_task is not None and not self._has_block_ended and is_first_crash:
            self._block_task.cancel()

    async def run_uncancelled(self, shutdown: Coroutine[Any, Any, None]) -> None:
        """Run `shutdown` to completion, even if this task is cancelled.

        A crash's cancellation may arrive only after the block has ended.
        """
        self._has_block_ended = True
        task = asyncio.get_running_loop().create_task(shutdown)
        while not task.done():
            with suppress(asyncio.CancelledError):
                await asyncio.wait((task,))
        if self._block_task is not None and self.errors:
            self._block_task.uncancel()  # undoes the `cancel` in `record`
        task.result()


def _allocate_addresses(template: ClusterSpec, resources: ExitStack) -> ClusterSpec:
    """Return the spec with free CIDRs and ports, which stay reserved until `resources` closes."""
    on_host = replace(template, privileged=False, rootless_network=HOST, apiserver_workers=1)
    rootless = platforms.adapted(on_host)
    spec, reserved = networks.choose(
        rootless, explicit_fields=(), excluded=(), last_used=data_dirs.networks_last_used()
    )
    spec = replace(spec, ports={}, api_port=ports.free_port(claims=reserved))
    spec = replace(spec, ports=ports.choose(spec, claims=reserved))
    for reservation in reserved:
        resources.enter_context(reservation)
    return spec


def _install_certificates(spec: ClusterSpec, keys: Path) -> None:
    """Install certificates, reusing those of an earlier cluster with the same CIDRs."""
    cached_pki = keys / f"{spec.pod_cidr}-{spec.service_cidr}".replace("/", "-")
    missing = [
        subject
        for subject in certificates(spec)
        if not (cached_pki / subject.authority / f"{subject.file_name}.crt").exists()
    ]
    if missing:
        from .pki.issuer import issue, make_ca, make_signing_key  # slow to import

        cached_pki.mkdir(exist_ok=True, mode=0o700)
        for name in SHARED_KEYS:
            if (keys / name).exists():
                shutil.copy(keys / name, cached_pki)
        for subject in missing:
            directory = cached_pki / subject.authority
            ca = make_ca(directory, name=CA_NAMES[subject.authority])
            issue(
                ca,
                subject.user,
                subject.groups,
                subject.hosts,
                directory,
                file_name=subject.file_name,
            )
        make_signing_key(cached_pki / SIGNING_KEY)
    spec.pki.symlink_to(cached_pki)
    spec.kubeconfig.touch(mode=0o600)
    spec.kubeconfig.write_text(render(spec))


@contextmanager
def _listening(plans: list[Process]) -> Iterator[Mapping[str, dict[str, socket.socket]]]:
    """Open all listening sockets first, so that no client has to retry during startup."""
    listeners = Listeners()
    try:
        yield {plan.name: dict(listeners.of(plan)) for plan in plans}
    finally:
        for plan in plans:
            listeners.close(plan.name)


@dataclass(slots=True)
class _Service:
    """One service, which runs as a task with its own context variables."""

    plan: Process
    log: Path
    variables: Mapping[str, str]
    """The environment variables that set its flags."""
    context: Context = field(default_factory=Context)
    ready: asyncio.Event = field(default_factory=asyncio.Event)
    stop_requested: asyncio.Event = field(default_factory=asyncio.Event)
    task: asyncio.Task[None] | None = None

    def prepare_context(self, sockets: dict[str, socket.socket]) -> None:
        """Set the context variables for the service's sockets, state reports and logging."""
        activation.activate(Activation(sockets, self._on_state))
        logs.configure(self.plan.program)

    def _on_state(self, state: str) -> None:
        is_node = self.plan.name.startswith("node-")
        if state == (activation.NODE_READY if is_node else activation.SERVING):
            self.ready.set()
        elif state == activation.NOT_SERVING:
            self.ready.clear()

    def settings(self, config_class: Any) -> Any:
        """Return the service's configuration. Raises ConfigError."""
        flags = [*self.plan.flags]
        if self.plan.name in FAST_FLAGS:
            flags.append(FAST_FLAGS[self.plan.name])
        return configuration.parse(config_class, self.plan.program, flags, self.variables)

    async def run(self, config_class: Any, start: Any, crashes: _Crashes) -> None:
        """Run the service until it is stopped or crashes.

        `config_class` and `start` are the `Config` class and the `start` function of its module.
        """
        with log_queue.appending_to(self.log) as log:
            write_to(log)
            try:
                await self._serve(config_class, start)
            except Exception as error:
                logs.get_logger("run").exception("crashed")
                reason = f"{self.plan.name} crashed: {_describe_error(error)}"
                crashes.record(ClusterError(with_log_path(reason, self.log)))

    async def _serve(self, config_class: Any, start: Any) -> None:
        """Run the service, and start it anew whenever it asks for that, as a supervisor would."""
        while True:
            try:
                await serve(
                    self._drain_on_crash(start), self.settings(config_class), self.stop_requested
                )
                return
            except* RestartRequested:
                logs.get_logger("run").info("restarting")

    def _drain_on_crash(self, start: Any) -> Any:
        """Wrap `start`, so that a crashed service is drained.

        Here no process exit closes the service's resources.
        """

        async def start_with_cleanup(
            config: Any, tasks: asyncio.TaskGroup, resources: AsyncExitStack
        ) -> Service:
            service: Service = await start(config, tasks, resources)

            async def drain_if_crashed() -> None:
                if not self.stop_requested.is_set():
                    with suppress(TimeoutError):
                        async with asyncio.timeout(CRASH_DRAIN_S):
                            await service.drain()

            resources.push_async_callback(drain_if_crashed)
            return service

        return start_with_cleanup


class _Services:
    """The running services.

    The node autoscaler normally asks the cluster's supervisor process to start and stop node
    agents. Here it gets this object instead, and uses `environ`, `reload` and `wait_stopped`.
    """

    environ: Mapping[str, str] = {}

    def __init__(self, spec: ClusterSpec, crashes: _Crashes, node_flags: tuple[str, ...]) -> None:
        self._spec = spec
        self._node_flags = node_flags
        self._crashes = crashes
        self._by_name: dict[str, _Service] = {}

    def __iter__(self) -> Iterator[_Service]:
        return iter(self._by_name.values())

    def start(self, plan: Process, sockets: dict[str, socket.socket]) -> None:
        if plan.name.startswith("node-"):
            plan = replace(plan, flags=(*plan.flags, *self._node_flags))
        config_class: Any
        if plan.name == AUTOSCALER:
            from pybernetes.services.scheduler.autoscaler import app

            from .autoscaler import providers

            config_class = app.Config
            make_providers = partial(providers, self._spec, self)
            start = partial(app.start, make_providers)
        else:
            program = importlib.import_module(MODULES[plan.program])
            config_class = program.Config
            start = program.start
        service = _Service(plan, self._spec.logs / f"{plan.name}.log", _variables(self._spec))
        self._by_name[plan.name] = service
        service.context.run(service.prepare_context, sockets)
        service.context.run(use_cluster_clock, cluster_clock())  # inherited from the caller
        work = service.run(config_class, start, self._crashes)
        service.task = asyncio.get_running_loop().create_task(work, context=service.context)

    def reload(self) -> None:
        """Start an agent for each new marker file "node-N" in `added_nodes_dir`."""
        for number in marked_nodes(self._spec.added_nodes_dir):
            if f"node-{number}" not in self._by_name:
                self.start(node_process(self._spec, number), sockets={})

    async def wait_stopped(self, names: Collection[str]) -> None:
        """Stop these services, wait until they have ended, and forget them."""
        await _stop_and_wait([service for service in self if service.plan.name in names])
        self._by_name = {
            name: service for name, service in self._by_name.items() if name not in names
        }

    async def stop(self) -> None:
        """Stop all services, dependencies last. The autoscaler is first, as it starts others."""
        for prefixes in ((AUTOSCALER,), *STOP_ORDER):
            await _stop_and_wait(
                [service for service in self if service.plan.name.startswith(prefixes)]
            )


def _variables(spec: ClusterSpec) -> dict[str, str]:
    """Return the only variables that apply here: those that shorten Kubernetes' timeouts."""
    names = node_timeouts.VARIABLES if spec.strict else ()
    return {name: os.environ[name] for name in names if name in os.environ}


async def _stop_and_wait(group: list[_Service]) -> None:
    for service in group:
        service.stop_requested.set()
    if group:
        await asyncio.wait([service.task for service in group if service.task])


async def _remove_pods(node: _Service) -> None:
    """Remove the pods of a stopped node agent, which would otherwise outlive the cluster."""
    from pybernetes.services.nodeagent.config import Config
    from pybernetes.services.nodeagent.node.runtimes import cleanup

    with log_queue.appending_to(node.log) as log:

        async def remove() -> None:
            write_to(log)
            await cleanup(node.settings(Config), SystemClock())

        await asyncio.get_running_loop().create_task(remove(), context=node.context)


def _describe_error(error: BaseException) -> str:
    """Return the type and message of an error, or of the first error in a group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error}"
