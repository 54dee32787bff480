"""Clusters for tests: separate processes, in-process tasks, or an existing cluster.

In-process clusters run on the background thread. Clusters of separate processes are started with
the `pybernetes` command.
"""

import asyncio
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from functools import cached_property, partial
from importlib import import_module
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from pybernetes.cluster import data_dirs, watcher
from pybernetes.cluster.mounts import parse as parse_mounts
from pybernetes.cluster.ports import reserved_port
from pybernetes.cluster.preflight import require_mount_sources
from pybernetes.cluster.settings import CONTEXT, DEFAULTS, FULL, IMAGES, format_flags
from pybernetes.cluster.spec import NODES_MAX, ClusterError, ClusterSpec, load, save
from pybernetes.cluster.validation import validate_autoscaling
from pybernetes.component.config import checking
from pybernetes.contracts import gaps, node_size
from pybernetes.linux import IS_LINUX
from pybernetes.machinery import releases
from pybernetes.operations.doctor.limits import PREFIX as LIMIT_PREFIX
from pybernetes.operations.faults import service_faults

from .background import Background
from .run_images import RunImages
from .stopping import remove_files_of_pods, stop_processes
from .summary import Summary

if TYPE_CHECKING:
    from pybernetes.testbed.host import Host, Running
    from pybernetes.testbed.snapshot import Snapshot

    from .pyb import Cluster

type Mount = str | os.PathLike[str]
type Mounts = Mount | Sequence[Mount]

RUNTIMES = ("process", "fake")
"""The runtimes that need neither a container engine nor their own network."""
DEFAULT_RUNTIME = "process" if IS_LINUX else "fake"
UP_TIMEOUT_S = 60
SNAPSHOT_NOT_STRICT = (
    f"{LIMIT_PREFIX}some tests ran with the short waits of --no-strict, because their snapshot was"
    " taken so. Fix: take the snapshot in a cluster with the default settings"
)


class Clusters:
    """A cluster factory: the value of the `pyb_factory` fixture.

    Call it for a new cluster, or use `in_processes` or `existing`. `close` stops the clusters that
    are still running. `kubernetes_version` is the default for new clusters. What the clusters have
    to report is added to `summary`. With `keeps_namespaces`, a killed run leaves the namespaces of
    its tests in an existing cluster. Every new cluster accepts the `accepted_gaps`.
    """

    def __init__(
        self,
        directory: Path,
        kubernetes_version: str = "",
        *,
        summary: Summary | None = None,
        keeps_namespaces: bool = False,
        accepted_gaps: Sequence[str] = (),
    ) -> None:
        self._accepted_gaps = accepted_gaps
        self._keeps_namespaces = keeps_namespaces
        self._summary = summary or Summary()
        self._directory = directory
        self._default_version = kubernetes_version
        self._background = Background()
        self._clusters: list[Cluster] = []
        self._images = RunImages()
        self._stopped_with_images: list[ClusterSpec] = []
        self._directory_numbers = count(1)

    def __call__(
        self,
        *,
        nodes: int = DEFAULTS.nodes,
        controllers: str | Sequence[str] = DEFAULTS.controllers,
        runtime: str = DEFAULT_RUNTIME,
        images: str = DEFAULTS.images,
        scheduler_config: Path | None = None,
        simulated_nodes: int | None = DEFAULTS.simulated_nodes,
        simulated_config: Path | None = None,
        node_cpu: str | float = DEFAULTS.node_cpu,
        node_memory: str | int = DEFAULTS.node_memory,
        max_nodes: int = DEFAULTS.max_nodes,
        scale_down_delay: str = DEFAULTS.scale_down_delay,
        scale_down_threshold: float = DEFAULTS.scale_down_threshold,
        kubernetes_version: str = "",
        feature_gates: Mapping[str, bool] | str = "",
        strict: bool = DEFAULTS.strict,
        mounts: Mounts = (),
        accept_gaps: str | Sequence[str] = (),
    ) -> "Cluster":
        """Return a new cluster.

        If its pods run their images, which is the default, it is like that of `in_processes`.
        Otherwise its services are tasks of this process, and its pods share the host's network.

        `controllers` selects the controllers, in the syntax of kube-controller-manager:
        `"*,-deployment"` is all but one, `()` is none. With `runtime="fake"` every pod runs,
        whatever its image, and does nothing. With `images="never"` or `"auto"`, containers run
        the host's programs, as with `pybernetes up`. `scheduler_config` is a
        KubeSchedulerConfiguration file. `simulated_config` is a file that configures the
        `simulated_nodes` and their pods. `node_cpu` and `node_memory` are the capacity of each of
        the other `nodes`, such as `2` and `"4Gi"`. `max_nodes` and the `scale_down` settings are
        those of the node autoscaler. The API is that of `kubernetes_version`, such as `"1.31"`,
        with `feature_gates` such as `{"ImageVolume": True}` or `"ImageVolume=true"`.
        `strict=False` shortens Kubernetes' waits, as `pybernetes up --no-strict` does. `mounts`
        are the host's paths that hostPath volumes can show, each as `HOST_PATH[:NODE_PATH][:ro]`.
        `accept_gaps` are the names for `pybernetes up --accept-gap`.
        """
        if runtime == "process":
            _require_linux('runtime="process"')
        if not 0 <= nodes <= NODES_MAX:
            raise ValueError(f"nodes: Invalid value: {nodes}: must be 0 to {NODES_MAX}")
        _require_choice("runtime", runtime, RUNTIMES)
        _require_choice("images", images, IMAGES)
        require_bool("strict", strict)
        _require_node_size(node_cpu, node_memory, nodes=nodes)
        version, gates = self._parse_release(kubernetes_version, feature_gates)
        settings: dict[str, Any] = {
            "nodes": nodes,
            "node_cpu": str(node_cpu),
            "node_memory": str(node_memory),
            "controllers": as_text(controllers),
            "runtime": runtime,
            "images": images,
            "scheduler_config": str(scheduler_config or ""),
            "simulated_nodes": simulated_nodes,
            "simulated_config": str(simulated_config or ""),
            "max_nodes": max_nodes,
            "scale_down_delay": scale_down_delay,
            "scale_down_threshold": scale_down_threshold,
            "kubernetes_version": version,
            "feature_gates": gates,
            "strict": strict,
            "mounts": mounts_setting(mounts),
            "accept_gaps": self._parse_gaps(accept_gaps),
        }
        return self._start(settings)

    def _start(self, settings: dict[str, Any]) -> "Cluster":
        """Start a cluster in this process, unless its pods need networks of their own."""
        requested = ClusterSpec(self._directory, **settings)
        if requested.nodes and requested.runtime != "fake" and requested.images == "always":
            return self._start_processes(settings)
        validate_autoscaling(requested)
        require_mount_sources(requested)
        return self._add_in_process(self._background.run(self._host.start(requested)))

    def _parse_release(self, version: str, gates: Mapping[str, bool] | str) -> tuple[str, str]:
        """Return the version and the feature gates as a spec has them. Raises ValueError."""
        with checking("kubernetes_version", version):
            name = releases.parse(str(version or self._default_version)).name
        with checking("feature_gates", gates):
            gate_list = as_text(gates)
            releases.parse(name, [*filter(None, gate_list.split(","))])  # only validates the gates
        return name, gate_list

    def _parse_gaps(self, accept_gaps: str | Sequence[str]) -> str:
        """Return these gaps and the factory's own as a spec has them. Raises ValueError."""
        with checking("accept_gaps", accept_gaps):
            names = gaps.split(as_text(accept_gaps))
            gaps.require_known(names)
        return ",".join(dict.fromkeys([*self._accepted_gaps, *names]))

    def restore(self, snapshot: "Snapshot | os.PathLike[str] | str") -> "Cluster":
        """Return a settled copy of a `Pyb.snapshot`, or of a file from `pybernetes save`.

        The copy of an in-process cluster is one too. When it is closed, it may stay up until
        `stop_idle`, so that the next call can reuse it. Raises ClusterError.
        """
        cluster = self._start_copy(snapshot)
        cluster.run(cluster.event_reader.ignore_existing())
        if cluster.spec and not cluster.spec.strict:
            self._summary.add_notes([SNAPSHOT_NOT_STRICT])
        return cluster

    def _start_copy(self, snapshot: "Snapshot | os.PathLike[str] | str") -> "Cluster":
        if not isinstance(snapshot, str | os.PathLike):
            if snapshot.archive is None or snapshot.is_in_process:
                return self._add_in_process(self._background.run(self._host.acquire(snapshot)))
            snapshot = snapshot.archive
        _require_linux("a copy of a cluster of separate processes")
        data_dir = self._next_directory()
        cluster_flag = f"--data-dir={data_dir}"
        flags = (cluster_flag, f"--owner={os.getpid()}", f"--context={CONTEXT}")
        try:
            self._run_up(f"--from={os.fspath(snapshot)}", *flags)
        except ClusterError:
            # `up` leaves a copy running whose pods are not Ready.
            service_faults.run("down", cluster_flag)
            raise
        spec = load(data_dir)
        assert spec is not None  # created by `up`
        scratch = self._next_directory()
        scratch.mkdir()
        return self._add(
            spec.kubeconfig, scratch, spec=spec, end=partial(asyncio.to_thread, self._stop, spec)
        )

    def stop_idle(self) -> None:
        """Stop the cluster that is kept for `restore`. Raises ClusterError if it has crashed."""
        if "_host" in vars(self):  # tests for the cached property without creating it
            self._background.run(self._host.close())

    @cached_property
    def _host(self) -> "Host":
        """The runner of in-process clusters."""
        from pybernetes.testbed.host import Host  # slow to import

        return Host(self._directory)

    def _add_in_process(self, running: "Running") -> "Cluster":
        if running.spec.images != "never" and running.spec.runtime != "fake":
            save(running.spec)  # for `pybernetes build` and `pybernetes load`
        # Each copy needs a directory of its own, because all have the same namespaces.
        scratch = self._next_directory()
        scratch.mkdir()
        return self._add(
            running.spec.kubeconfig,
            scratch,
            spec=running.spec,
            life=running.life,
            end=partial(self._host.release, running),
            clock=running.clock,
        )

    def in_processes(
        self,
        *,
        stores: int = DEFAULTS.stores,
        nodes: int = DEFAULTS.nodes,
        runtime: str = DEFAULT_RUNTIME,
        images: str = DEFAULTS.images,
        simulated_nodes: int | None = DEFAULTS.simulated_nodes,
        keep: str = "",
        rootless_network: str = DEFAULTS.rootless_network,
        node_cpu: str | float = DEFAULTS.node_cpu,
        node_memory: str | int = DEFAULTS.node_memory,
        simulated_config: Path | None = None,
        max_nodes: int = DEFAULTS.max_nodes,
        scale_down_delay: str = DEFAULTS.scale_down_delay,
        scale_down_threshold: float = DEFAULTS.scale_down_threshold,
        kubernetes_version: str = "",
        feature_gates: Mapping[str, bool] | str = "",
        strict: bool = DEFAULTS.strict,
        mounts: Mounts = (),
        accept_gaps: str | Sequence[str] = (),
    ) -> "Cluster":
        """Return a new cluster of separate processes, which exit when this process does.

        With `keep`, it is the cluster of that name (`pybernetes list` shows it), with its original
        settings, and stays up. The other arguments are the flags of `pybernetes up`. Raises
        ClusterError with the output of that command.
        """
        if runtime != "fake":
            _require_linux("a cluster with real pods")
        require_bool("strict", strict)
        version, gates = self._parse_release(kubernetes_version, feature_gates)
        settings = {
            "kubernetes_version": version,
            "feature_gates": gates,
            "stores": stores,
            "nodes": nodes,
            "runtime": runtime,
            "images": images,
            "rootless_network": rootless_network,
            "node_cpu": node_cpu,
            "node_memory": node_memory,
            "max_nodes": max_nodes,
            "scale_down_delay": scale_down_delay,
            "scale_down_threshold": scale_down_threshold,
            "simulated_config": simulated_config,
            "simulated_nodes": simulated_nodes,
            "strict": strict,
            "mounts": mounts_setting(mounts),
            "accept_gaps": self._parse_gaps(accept_gaps),
        }
        return self._start_processes(settings, keep)

    def _start_processes(self, settings: Mapping[str, Any], keep: str = "") -> "Cluster":
        """Start a cluster with `pybernetes up`. Raises ClusterError, ValueError."""
        data_dir = data_dirs.directory_of(keep) if keep else self._next_directory()
        flags = [f"--name={keep}"] if keep else [f"--data-dir={data_dir}", f"--owner={os.getpid()}"]
        with reserved_port() as port:  # the default port is left to the user's own cluster
            if not (data_dir / "cluster.json").exists():
                flags += _flags_of_up({**settings, "context": CONTEXT, "api_port": port})
            self._run_up(f"--timeout={UP_TIMEOUT_S}", *flags)
        spec = load(data_dir)
        assert spec is not None  # created by `up`
        if keep:
            _require_kept_settings(spec, settings)
        end = None if keep else partial(asyncio.to_thread, self._stop, spec)
        return self._add(spec.kubeconfig, self._directory, spec=spec, end=end)

    def _run_up(self, *flags: str) -> None:
        """Run `pybernetes up`, and keep what it says of this host's limits."""
        output = service_faults.run("up", "--for-pytest", *flags, meanwhile=_import_client)
        lines = output.splitlines()
        self._summary.add_notes(line for line in lines if line.startswith(LIMIT_PREFIX))

    def existing(self, kubeconfig: Path) -> "Cluster":
        """Return the running cluster of a kubeconfig; closing the result does not stop it."""
        home = kubeconfig.parent
        add = partial(self._add, kubeconfig, self._directory, annotations=self._borrow(kubeconfig))
        if data_dirs.is_in_docker(home):
            from pybernetes.operations.in_docker import container

            return add(container=container.of(home).name)
        spec = load(home) if (home / "cluster.json").exists() else None
        return add(spec=spec)

    def _borrow(self, kubeconfig: Path) -> dict[str, str]:
        """Show an existing cluster to the watcher; return the annotations for tests' namespaces."""
        if self._keeps_namespaces:
            return {}
        link = self._directory / f"{watcher.BORROWED}{next(self._directory_numbers)}"
        link.symlink_to(kubeconfig.absolute())
        return {watcher.SESSION_ANNOTATION: self._directory.name}

    def claim_node_faults(self) -> Iterator[Callable[[], None]]:
        """For the plugin: yield the teardowns of the node faults since the last call."""
        for cluster in self._clusters:
            if tear_down := cluster.nodes.claim():
                yield tear_down

    def close(self) -> None:
        """Stop the running clusters. Raises ClusterError if any of them had crashed."""
        with ExitStack() as stack:
            stack.callback(self._background.close)
            stack.callback(self._remove_image_stores)
            # Forget the host, because a module's finalizer may still call `stop_idle` afterwards.
            stack.callback(vars(self).pop, "_host", None)
            stack.callback(self.stop_idle)
            for cluster in self._clusters:
                stack.callback(cluster.close)

    def _stop(self, spec: ClusterSpec) -> None:
        """Stop a cluster of separate processes. Its images stay if later clusters need them."""
        stop_processes(spec)
        if self._images.are_in(spec.image_store):
            self._stopped_with_images.append(spec)
        else:
            remove_files_of_pods(spec)

    def _remove_image_stores(self) -> None:
        while self._stopped_with_images:
            remove_files_of_pods(self._stopped_with_images.pop())

    def _next_directory(self) -> Path:
        return self._directory / f"cluster-{next(self._directory_numbers)}"

    def _add(self, kubeconfig: Path, directory: Path, **options: Any) -> "Cluster":
        """Wrap a running cluster in a `Cluster`, and remember it for `close`.

        Among the `options`, `end` stops the cluster, and `life` is a task that completes when the
        cluster has stopped.
        """
        from .pyb import Cluster  # slow to import

        cluster = Cluster(
            kubeconfig,
            directory,
            self._background,
            summary=self._summary,
            images=self._images,
            **options,
        )
        self._clusters = [earlier for earlier in self._clusters if not earlier.is_closed]
        self._clusters.append(cluster)
        self._images.give_all_to(cluster)
        return cluster


def as_text(value: object) -> str:
    """Return an argument of the factory as `pybernetes up` takes it, with commas in a list."""
    if isinstance(value, Mapping):
        return ",".join(f"{name}={str(item).lower()}" for name, item in value.items())
    if isinstance(value, Iterable) and not isinstance(value, str):
        return ",".join(value)
    return str(value)


def require_bool(name: str, value: object) -> None:
    """Check an argument of a factory or a marker. Raises ValueError."""
    if not isinstance(value, bool):
        raise ValueError(f"{name}: Invalid value: {value!r}: must be True or False")


def _flags_of_up(settings: Mapping[str, Any]) -> list[str]:
    """Return the flags for the settings that are not None."""
    return format_flags({name: value for name, value in settings.items() if value is not None})


def _require_kept_settings(spec: ClusterSpec, settings: Mapping[str, Any]) -> None:
    """Raise ClusterError if a kept cluster could give other verdicts than the requested one."""
    for name in ("strict", "mounts", "accept_gaps", *FULL):
        kept_value = getattr(spec, name)
        is_unused = name == "rootless_network" and spec.privileged
        if kept_value != settings[name] and not is_unused:
            raise ClusterError(
                f"the kept cluster {spec.name} has {name}={kept_value!r}, not {settings[name]!r};"
                f" delete it with `pybernetes down --name={spec.name} --purge`"
            )


def mounts_setting(mounts: Mounts) -> str:
    """Return the argument `mounts` as a spec has it. Raises ValueError."""
    items = [mounts] if isinstance(mounts, str | os.PathLike) else mounts
    text = ",".join(os.fspath(item) for item in items)
    with checking("mounts", text):
        return parse_mounts(text)


def _require_node_size(cpu: str | float, memory: str | int, *, nodes: int) -> None:
    for name, size, parse_size in (
        ("node_cpu", cpu, node_size.cpu_milli),
        ("node_memory", memory, node_size.memory_kib),
    ):
        with checking(name, str(size)):
            is_size_set = bool(parse_size(str(size)))
            if is_size_set and not nodes:
                raise ValueError("does not apply to simulated nodes; see simulated_config")


def _require_choice(name: str, value: str, choices: Sequence[str]) -> None:
    if value not in choices:
        supported = ", ".join(f'"{choice}"' for choice in choices)
        raise ValueError(f'{name}: Unsupported value: "{value}": supported values: {supported}')


def _import_client() -> None:
    """Import what a test's first request needs."""
    for module in ("pytest.pyb", "api.core_v1", "transport.channel"):
        import_module(f"pybernetes.{module}")


def _require_linux(what: str) -> None:
    if not IS_LINUX:
        pytest.fail(
            f'{what} needs Linux. Here, use runtime="fake", or start the shared cluster with'
            " `pybernetes up --in-docker`, and pass its kubeconfig with --pyb-kubeconfig=FILE",
            pytrace=False,
        )
