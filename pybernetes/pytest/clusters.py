"""Clusters for tests: separate processes, in-process tasks, or an existing cluster."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, ExitStack, suppress
from itertools import count
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Self, TypeVar

import pytest

from pybernetes.cluster import data_dirs
from pybernetes.cluster.ports import free_port
from pybernetes.cluster.spec import (
    CONTEXT,
    HOST,
    IMAGES,
    NODES_MAX,
    ClusterError,
    ClusterSpec,
    load,
)
from pybernetes.machinery.errors import AlreadyExists, ApiError
from pybernetes.operations import faults

from . import in_docker
from .access import Access
from .background import Background

if TYPE_CHECKING:
    from pybernetes.client.settle import Components

    from .pyb import Pyb

T = TypeVar("T")

RUNTIMES = ("process", "fake")
"""The runtimes that need neither a container engine nor their own network."""
UP_TIMEOUT_S = 60
SETTLE_S = 60.0
"""Longer than a pod may take to terminate."""
EXPECTED = (ApiError, AssertionError, ClusterError, LookupError, ValueError)
"""Errors that tests cause, shown without internal frames; others keep their full traceback."""


class Cluster:
    """A running cluster. As a context manager, it is stopped on exit."""

    def __init__(
        self,
        kubeconfig: Path,
        directory: Path,
        background: Background,
        *,
        spec: ClusterSpec | None = None,
        life: "asyncio.Task[None] | None" = None,
        end: Callable[[], Awaitable[None]] | None = None,
        container: str = "",
    ) -> None:
        """Wrap a running cluster; tests get one from `pyb_cluster` or `pyb_factory`.

        `life` completes when the cluster has stopped for any reason; `end` stops the cluster.
        """
        self.kubeconfig = kubeconfig
        """The administrator's kubeconfig."""
        self.directory = directory
        """A scratch directory for generated kubeconfigs and failure artifacts."""
        self.spec = spec
        """The cluster's ports, data and log directories; None if it does not run on this
        machine.
        """
        self.container = container
        """For a cluster in Docker, the name of its container."""
        self._background = background
        self._life = life
        self._end = end
        self._exit_stack = AsyncExitStack()
        self._access: Access | None = None
        self._components: Components | None = None
        self.is_closed = False

    def namespace(self, name: str = "test") -> "Pyb":
        """Create a namespace whose name starts with `name`, and return a `Pyb` for it.

        As a context manager, the result deletes the namespace on exit.
        """
        from .namespace import Namespace
        from .pyb import Pyb

        return Pyb(Namespace(self, self.run(self._new_namespace(name))))

    async def _new_namespace(self, name: str) -> str:
        """Create a namespace and its default ServiceAccount; return the namespace's name."""
        from pybernetes.api.core_v1 import Namespace, ServiceAccount

        client = (await self.access()).client
        namespace = await client.create(Namespace, {"metadata": {"generateName": f"{name}-"}})
        with suppress(AlreadyExists):  # the ServiceAccount controller was faster
            await client.create(
                ServiceAccount, {"metadata": {"name": "default"}}, namespace.metadata.name
            )
        return namespace.metadata.name

    def settle(self, timeout_s: float = SETTLE_S) -> None:
        """Wait until the cluster has no pending work, like `Pyb.settle`."""
        __tracebackhide__ = True
        self.run(self.settled(timeout_s))

    async def settled(self, timeout_s: float) -> None:
        """The coroutine behind `settle`; await it only through `run` or `arun`."""
        from .settling import components_of, settle

        if self.container:
            return await asyncio.to_thread(in_docker.settle, self.container, timeout_s)
        if self.spec is None:
            raise ValueError("settle: requires a cluster that is running on this machine")
        if self._components is None:
            self._components = await components_of(self.spec, self._exit_stack)
        await settle(self._components, timeout_s)

    def kill(self, name: str) -> None:
        """Kill a process, named as in `pybernetes status` or `"supervisor"`, with SIGKILL.

        The supervisor restarts a service at once; `resume("supervisor")` replaces the supervisor.
        """
        __tracebackhide__ = True
        spec = self._process_spec("kill")
        faults.wait_running(spec, name)
        faults.kill(spec, name)

    def pause(self, name: str) -> AbstractContextManager[object]:
        """Freeze a process until `resume` is called, or until the end of a `with` block."""
        __tracebackhide__ = True
        spec = self._process_spec("pause")
        faults.wait_running(spec, name)
        faults.pause(spec, name)
        block = ExitStack()
        block.callback(self.resume, name)
        return block

    def resume(self, name: str) -> None:
        """Resume a paused process."""
        __tracebackhide__ = True
        faults.resume(self._process_spec("resume"), name)

    def _process_spec(self, verb: str) -> ClusterSpec:
        __tracebackhide__ = True
        if self.spec is None or self._life is not None:
            raise ValueError(
                f"{verb}: needs a cluster of separate processes on this machine: the shared one,"
                " or pyb_factory.in_processes()"
            )
        return self.spec

    @property
    def authority(self) -> Path | None:
        """The directory of the CA that signs client certificates, if it is available."""
        return None if self.spec is None else self.spec.pki

    async def access(self) -> Access:
        """Return the shared client connection; await it only through `run` or `arun`."""
        if self._access is None:
            self._access = await Access.open(self.kubeconfig, self._exit_stack)
        return self._access

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the client's thread and return its result.

        Raises ClusterError if the cluster stops meanwhile.
        """
        __tracebackhide__ = True
        try:
            return self._background.run(self._while_alive(work))
        except EXPECTED as error:
            raise error.with_traceback(None) from None  # hide internal frames from the test

    async def arun(self, work: Coroutine[Any, Any, T]) -> T:
        """Like `run`, without blocking the caller's event loop."""
        __tracebackhide__ = True
        try:
            return await self._background.arun(self._while_alive(work))
        except EXPECTED as error:
            raise error.with_traceback(None) from None

    async def _while_alive(self, work: Coroutine[Any, Any, T]) -> T:
        if self._life is None:
            return await work
        task = asyncio.get_running_loop().create_task(work)
        try:
            await asyncio.wait((task, self._life), return_when=asyncio.FIRST_COMPLETED)
            if task.done():
                return task.result()
        finally:
            if not task.done():
                task.cancel()
                await asyncio.wait((task,))
        self._life.result()
        raise ClusterError("this cluster has been closed")

    def close(self) -> None:
        """Stop the cluster. Raises ClusterError if it had crashed."""
        self._background.run(self._close())

    async def _close(self) -> None:
        self.is_closed = True
        await self._exit_stack.aclose()
        if self._end is not None:
            end, self._end = self._end, None
            await end()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        _type: type[BaseException] | None,
        _error: BaseException | None,
        _traceback: TracebackType | None,
    ) -> None:
        self.close()


class Clusters:
    """A cluster factory: the value of the `pyb_factory` fixture.

    Call it for an in-process cluster, or use `in_processes` or `existing`. `close` stops the
    clusters that are still running.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._background = Background()
        self._clusters: list[Cluster] = []
        self._numbers = count(1)

    def __call__(
        self,
        *,
        nodes: int = 1,
        controllers: str | Sequence[str] = "*",
        runtime: str = "process",
        images: str = "never",
        scheduler_config: Path | None = None,
        simulated_nodes: int | None = None,
        simulated_config: Path | None = None,
    ) -> Cluster:
        """Return a new cluster, whose services are tasks of this process.

        `controllers` selects the controllers, in the syntax of kube-controller-manager:
        `"*,-deployment"` is all but one, `()` is none. With `runtime="fake"` every pod runs,
        whatever its image, and does nothing. Containers run on the host's file system, unless
        `images` is `"always"` or `"auto"`, as with `pybernetes up`. `scheduler_config` is a
        KubeSchedulerConfiguration file. `simulated_config` is a file that configures the
        `simulated_nodes` and their pods.
        """
        _require_linux()
        if not 0 <= nodes <= NODES_MAX:
            raise ValueError(f"nodes: Invalid value: {nodes}: must be 0 to {NODES_MAX}")
        if runtime not in RUNTIMES:
            supported = ", ".join(f'"{each}"' for each in RUNTIMES)
            raise ValueError(
                f'runtime: Unsupported value: "{runtime}": supported values: {supported}'
            )
        if images not in IMAGES:
            supported = ", ".join(f'"{each}"' for each in IMAGES)
            raise ValueError(
                f'images: Unsupported value: "{images}": supported values: {supported}'
            )
        selection = controllers if isinstance(controllers, str) else ",".join(controllers)
        requested = ClusterSpec(
            self._next_directory(),
            nodes=nodes,
            controllers=selection,
            runtime=runtime,
            images=images,
            scheduler_config=str(scheduler_config or ""),
            simulated_nodes=simulated_nodes,
            simulated_config=str(simulated_config or ""),
        )
        return self._track(self._background.run(self._start(requested)))

    async def _start(self, requested: ClusterSpec) -> Cluster:
        from pybernetes.cluster.in_process import running  # Linux only

        up: asyncio.Future[ClusterSpec] = asyncio.get_running_loop().create_future()
        stop = asyncio.Event()

        async def live() -> None:
            async with running(requested, self._directory / "keys") as spec:
                up.set_result(spec)
                await stop.wait()

        life = asyncio.get_running_loop().create_task(live())
        await asyncio.wait((up, life), return_when=asyncio.FIRST_COMPLETED)
        if not up.done():
            await life

        async def end() -> None:
            stop.set()
            await life
            await asyncio.to_thread(_remove_data, spec)

        spec = up.result()
        return Cluster(
            spec.kubeconfig, self._directory, self._background, spec=spec, life=life, end=end
        )

    def in_processes(
        self,
        *,
        stores: int = 1,
        nodes: int = 1,
        runtime: str = "process",
        images: str = "never",
        simulated_nodes: int | None = None,
        keep: str = "",
        rootless_network: str = HOST,
    ) -> Cluster:
        """Return a new cluster of separate processes, which exit when this process does.

        With `keep`, it is the cluster of that name (`pybernetes list` shows it), with its original
        settings, and stays up. `rootless_network="isolated"` gives pods their own network without
        root too. Raises ClusterError with the output of `pybernetes up`.
        """
        _require_linux()
        data_dir = data_dirs.directory_of(keep) if keep else self._next_directory()
        target = f"--name={keep}" if keep else f"--data-dir={data_dir}"
        flags = [] if keep else [f"--owner={os.getpid()}"]
        if not (data_dir / "cluster.json").exists():
            flags.append(f"--api-port={free_port()}")  # other clusters may start concurrently
            flags += [f"--stores={stores}", f"--nodes={nodes}", f"--runtime={runtime}"]
            flags += [f"--images={images}", f"--context={CONTEXT}"]
            flags.append(f"--rootless-network={rootless_network}")
            if simulated_nodes is not None:
                flags.append(f"--simulated-nodes={simulated_nodes}")
        faults.run("up", target, f"--timeout={UP_TIMEOUT_S}", *flags)

        async def end() -> None:
            await asyncio.to_thread(faults.run, "down", target)

        spec = load(data_dir)
        assert spec is not None  # created by `up`
        on_close = None if keep else end
        return self._track(
            Cluster(spec.kubeconfig, self._directory, self._background, spec=spec, end=on_close)
        )

    def existing(self, kubeconfig: Path) -> Cluster:
        """Return the running cluster of a kubeconfig; closing the result does not stop it."""
        home = kubeconfig.parent
        if data_dirs.is_in_docker(home):
            from pybernetes.operations.in_docker import container

            name = container.of(home).name
            return self._track(
                Cluster(kubeconfig, self._directory, self._background, container=name)
            )
        spec = load(home) if (home / "cluster.json").exists() else None
        return self._track(Cluster(kubeconfig, self._directory, self._background, spec=spec))

    def close(self) -> None:
        """Stop the running clusters. Raises ClusterError if any of them had crashed."""
        with ExitStack() as stack:
            stack.callback(self._background.close)
            for cluster in self._clusters:
                stack.callback(cluster.close)

    def _next_directory(self) -> Path:
        return self._directory / f"cluster-{next(self._numbers)}"

    def _track(self, cluster: Cluster) -> Cluster:
        self._clusters = [*(each for each in self._clusters if not each.is_closed), cluster]
        return cluster


def _require_linux() -> None:
    if sys.platform != "linux":
        pytest.fail(
            "only Linux can start a cluster for a test. Here, start the shared one with"
            " `pybernetes up --in-docker`, and pass its kubeconfig with --pyb-kubeconfig=FILE",
            pytrace=False,
        )


def _remove_data(spec: ClusterSpec) -> None:
    """Remove the data of a cleanly stopped cluster, keeping its logs."""
    from pybernetes.services.nodeagent.images.folders import remove  # Linux only

    for each in spec.data_dir.iterdir():
        if each.is_dir() and not each.is_symlink():
            if each != spec.logs:
                remove(each)
        else:
            each.unlink()
