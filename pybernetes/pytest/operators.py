"""`pyb.operator`: runs an operator on the host, for as long as the namespace of a test exists.

pyb.py turns the function `operator` into a method, which is why its first parameter is `self`.

Three objects stand for one operator. `testbed.Operator` controls its process. `StartedOperator`
pairs that with an exit stack that the test's teardown closes. `Operator` and `AsyncOperator` are
the handles that a test gets.
"""

import asyncio
import tempfile
from collections.abc import Callable, Coroutine, Mapping
from contextlib import AsyncExitStack
from functools import wraps
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pybernetes.testbed import operator as testbed
from pybernetes.testbed.operator import CONNECT_S, QUIET_S, STOP_S, Command

from .faults import faults_and_log
from .namespace import Namespace
from .teardown import StartedOperator

if TYPE_CHECKING:
    from pybernetes.testbed.launch import Settings


class _Handle:
    """What `Operator` and `AsyncOperator` share."""

    def __init__(self, namespace: Namespace[Any], started: StartedOperator) -> None:
        self._namespace = namespace
        self._cluster = namespace.cluster
        self._started = started
        self._operator = started.operator

    async def _restart(self, timeout_s: float) -> None:
        await self._operator.kill()
        # With an admin connection, `start` releases the leadership of the killed process. That is
        # safe only if no other operator can be the leader.
        is_another_running = any(other.operator.is_running for other in self._cluster.operators)
        admin = None if is_another_running else (await self._cluster.access()).connection
        await self._operator.start(timeout_s, admin=admin)

    @property
    def notes(self) -> tuple[str, ...]:
        """Messages about what `deploy` skips in the project's files, or what has no effect."""
        return tuple(self._operator.notes)

    @property
    def is_running(self) -> bool:
        """False once the operator has exited, or was stopped or killed by the test or a fault."""
        return self._operator.is_running

    @property
    def exit_code(self) -> int | None:
        """The exit code of its latest process, negative for a signal; None until that has ended."""
        return self._operator.exit_code

    @property
    def pid(self) -> int:
        """The pid of its latest process."""
        return self._operator.pid

    @property
    def output(self) -> str:
        """The last megabyte of its standard output and standard error, across restarts."""
        return self._operator.output


class Operator(_Handle):
    """An operator that `pyb.operator` has started."""

    def kill(self) -> None:
        """Kill it and its child processes with SIGKILL, if it is running."""
        __tracebackhide__ = True
        self._cluster.run(self._operator.kill())

    def stop(self, grace_s: float = STOP_S) -> None:
        """Send it SIGTERM, and kill it if it has not exited after `grace_s`."""
        __tracebackhide__ = True
        self._cluster.run(self._operator.stop(grace_s))

    def restart(self, timeout_s: float = CONNECT_S) -> None:
        """Kill it if it is running, start it again, and wait for its first request."""
        __tracebackhide__ = True
        self._cluster.run(self._restart(timeout_s))


class AsyncOperator(_Handle):
    """The methods of `Operator` as coroutines."""

    async def kill(self) -> None:
        """Like `Operator.kill`."""
        __tracebackhide__ = True
        await self._cluster.arun(self._operator.kill())

    async def stop(self, grace_s: float = STOP_S) -> None:
        """Like `Operator.stop`."""
        __tracebackhide__ = True
        await self._cluster.arun(self._operator.stop(grace_s))

    async def restart(self, timeout_s: float = CONNECT_S) -> None:
        """Like `Operator.restart`."""
        __tracebackhide__ = True
        await self._cluster.arun(self._restart(timeout_s))


async def operator(
    self: Namespace[Any],
    command: Command,
    *,
    deploy: str | PathLike[str] | None = None,
    deployment: str = "",
    host_network: bool = False,
    service_account: str = "",
    env: Mapping[str, str] | None = None,
    cwd: str | PathLike[str] | None = None,
    webhook_service: str = "",
    webhook_port: int = 0,
    quiet_s: float = QUIET_S,
    timeout_s: float = CONNECT_S,
) -> Operator:
    """Start an operator with a KUBECONFIG of its own, and wait for its first request.

    It acts as the administrator, or as `service_account`: `NAME` or `NAMESPACE/NAME`. `env` is
    added to the environment, and `$(NAME)` in it or in `command` is replaced by that variable. The
    webhooks that are configured for the Service `webhook_service` are sent to the operator, which
    gets WEBHOOK_PORT (`webhook_port`, or a free one) and WEBHOOK_CERT_DIR. `settle` waits until it
    has been idle for `quiet_s`. Raises AssertionError with its output if it exits, or has not
    connected after `timeout_s`.

    `deploy` is a kustomization, a chart or rendered YAML. It is installed, and the command runs in
    place of the pod of its Deployment, or of `deployment`: `NAME` or `NAME/CONTAINER`. It then has
    a network of its own, unless `host_network` is set.
    """
    from pybernetes.testbed.launch import Settings  # slow to import

    cluster = self.cluster
    project = None
    if deploy is not None:
        from pybernetes.testbed.deploy import read

        project = await asyncio.to_thread(
            read, Path(deploy), deployment=deployment, namespace=self.name
        )
    elif deployment:
        raise ValueError("deployment: needs deploy")
    else:  # the operator gets the test's TMPDIR, because the two may share files
        env = {"TMPDIR": tempfile.gettempdir(), **(env or {})}
    directory = None if cwd is None else Path(cwd)
    settings = Settings(
        deploy=project,
        service_account=service_account,
        env=env,
        cwd=directory,
        webhook_service=webhook_service,
        webhook_port=webhook_port,
        host_network=host_network,
    )
    if settings.has_webhooks and cluster.spec is None:
        subject = "deploy: a webhook" if project else "webhook_service:"
        raise ValueError(f"{subject} needs a cluster on this machine, outside Docker")
    started = await _prepare(self, command, settings, quiet_s)
    # Registered before the start, so that the report and the teardown also see a failed one.
    cluster.operators.append(started)
    started.exit_stack.callback(cluster.operators.remove, started)
    handle = Operator(self, started)
    try:
        await handle._restart(timeout_s)
    except testbed.OperatorError, asyncio.CancelledError:
        await started.operator.kill()
        raise
    return handle


async def _prepare(
    namespace: Namespace[Any], command: Command, settings: "Settings", quiet_s: float
) -> StartedOperator:
    """Install the operator's objects, and set up its proxy and webhooks; do not start it yet."""
    from pybernetes.testbed.launch import launch

    cluster = namespace.cluster
    exit_stack = AsyncExitStack()
    if settings.deploy:  # `apply` records what the teardown must delete
        await namespace.apply(*settings.deploy.objects, force=True)
    faults, log = faults_and_log(namespace)
    launching = launch(
        command,
        settings,
        (await cluster.access()).connection,
        kubeconfig=cluster.kubeconfig,
        ca_dir=cluster.authority,
        namespace=namespace.name,
        faults=faults,
        log=log,
        quiet_s=quiet_s,
    )
    program = await exit_stack.enter_async_context(launching)
    program.notes = settings.deploy.notes if settings.deploy else ()
    exit_stack.push_async_callback(program.stop)
    return StartedOperator(namespace, program, exit_stack)


def _as_async[**P](
    start: Callable[P, Coroutine[Any, Any, Operator]],
) -> Callable[P, Coroutine[Any, Any, AsyncOperator]]:
    """Wrap `operator` so that it returns an `AsyncOperator`, with the same parameters."""

    @wraps(start)
    async def call(*args: P.args, **kwargs: P.kwargs) -> AsyncOperator:
        blocking = await start(*args, **kwargs)
        return AsyncOperator(blocking._namespace, blocking._started)

    return call


async_operator = _as_async(operator)
