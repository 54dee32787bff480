"""The plugin watcher: registers plugins of any type that have a socket in the plugin directory.

Source: kubelet, pkg/kubelet/pluginmanager.
"""

import asyncio
import os
import stat
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, Protocol

import grpc

from pybernetes.component.rpc.channel import dial
from pybernetes.linux.directory_watcher import DirectoryWatcher
from pybernetes.linux.files import short_path
from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.primitives.backoff import doubled_s
from pybernetes.rpc.csi import registration_pb2 as pb
from pybernetes.rpc.csi import registration_pb2_grpc as pb_grpc

from ..config import Config
from ..core.pods.environment import ConfigError
from ..core.volumes import kubelet_dir
from ..host import public_paths
from ..volumes import node_root

TIMEOUT_S: Final = 10.0
# The backoff of a registration: a socket may exist before its plugin listens, or after it exits.
RETRY_S = 0.5
RETRY_MAX_S = 60.0

log = get_logger("plugins")


class Plugin(Protocol):
    """A registered plugin."""

    name: str

    async def close(self) -> None:
        """Close the connection."""
        ...


class Socket(NamedTuple):
    """Identifies a registration socket. Its inode is not enough, since a new one may reuse it."""

    modified_ns: int
    path: Path
    inode: int


class _Registration(NamedTuple):
    type: str
    plugin: Plugin


class PluginHandler(Protocol):
    """The handler for plugins of one type."""

    async def connect(self, info: pb.PluginInfo, endpoint: str) -> Plugin:
        """Validate a plugin and connect to it. Raises ConfigError to reject it.

        `endpoint` is the path at which this process reaches the plugin's socket. Use it instead of
        `info.endpoint`, which may be empty or valid only inside the plugin's pod.
        """
        ...

    async def changed(self, plugins: Sequence[Any]) -> None:
        """Receive the current plugins. If this raises ApiError, it is called again."""
        ...


def registry_dir(config: Config) -> Path:
    """Return the directory in which plugins create their registration sockets."""
    return config.data_dir.absolute() / "plugins_registry"


class Plugins:
    """Watches the plugin directory and notifies each handler of its plugins."""

    def __init__(self, config: Config, handlers: Mapping[str, PluginHandler]) -> None:
        """`handlers` has the handler for each plugin type, such as `CSIPlugin`."""
        self._config = config
        self._handlers = handlers
        self._registered: dict[Socket, _Registration | None] = {}
        """The plugin behind each socket; None if its type has no handler."""
        self._outdated_types: set[str] = set()
        """The types whose handlers have yet to accept the current plugins."""
        self._data_dir = config.data_dir.absolute()
        # `run` sets these short aliases, since a socket's path has at most 107 bytes.
        self._short_registry_dir = ""
        self._short_data_dir = ""

    async def run(self) -> None:
        """Watch the directory until cancelled."""
        public_paths.create_directory(registry_dir(self._config))
        with (
            short_path(registry_dir(self._config)) as self._short_registry_dir,
            short_path(self._data_dir) as self._short_data_dir,
        ):
            await self._follow()

    async def _follow(self) -> None:
        """Reconcile whenever the directory changes, and with backoff after a failure."""
        watcher = DirectoryWatcher(registry_dir(self._config))
        entries: set[Path] = set()
        self._outdated_types = set(self._handlers)
        failures = 0
        try:
            while True:
                wait_s = doubled_s(failures, initial_s=RETRY_S, max_s=RETRY_MAX_S)
                try:
                    async with asyncio.timeout(wait_s if failures else None):
                        entries = await watcher.changed()
                    failures = 0  # a new socket must not inherit the backoff of an abandoned one
                except TimeoutError:
                    log.debug("retrying plugin registration", failures=failures)
                has_succeeded = await self._reconcile(entries)
                failures = 0 if has_succeeded else failures + 1
        finally:
            watcher.close()
            while self._registered:  # the next `run` registers them again
                _, registration = self._registered.popitem()
                if registration is not None:
                    await registration.plugin.close()

    async def _reconcile(self, paths: set[Path]) -> bool:
        """Register new plugins and deregister removed ones; return whether all succeeded."""
        sockets = set(_sockets(paths))
        for socket in self._registered.keys() - sockets:
            if (removed := self._registered.pop(socket)) is not None:
                log.info("plugin unregistered", name=removed.plugin.name, type=removed.type)
                self._outdated_types.add(removed.type)
                await removed.plugin.close()
        has_failed = False
        for socket in sorted(sockets - self._registered.keys()):
            try:
                registration = await self._register(socket.path)
            except grpc.aio.AioRpcError as error:
                log.warning("plugin not registered", socket=str(socket.path), why=error.details())
                has_failed = True
            except ConfigError as error:  # a driver may start later than its registrar
                log.warning("plugin refused", socket=str(socket.path), why=str(error))
                has_failed = True
            else:
                self._registered[socket] = registration
                # The plugin has been told that it is registered, and the next socket may hang.
                if registration is not None:
                    await self._announce(registration.type)
        for type_ in sorted(self._outdated_types):
            await self._announce(type_)
        return not (has_failed or self._outdated_types)

    async def _announce(self, type_: str) -> None:
        """Give a handler its current plugins."""
        registrations = filter(None, self._registered.values())
        plugins = [entry.plugin for entry in registrations if entry.type == type_]
        try:
            await self._handlers[type_].changed(plugins)
        except errors.ApiError as error:  # the node may have to register first
            log.info("cannot publish registered plugins", type=type_, why=error.message)
            self._outdated_types.add(type_)
        else:
            self._outdated_types.discard(type_)

    async def _register(self, path: Path) -> _Registration | None:
        """Call GetInfo on a plugin, and notify it of its registration status.

        Returns None if its type has no handler. Raises ConfigError if the handler refuses it.
        """
        short_socket = f"{self._short_registry_dir}/{path.name}"
        async with dial(f"unix:{short_socket}", tls=None) as channel:
            stub = pb_grpc.RegistrationStub(channel)
            info = await stub.GetInfo(pb.InfoRequest(), timeout=TIMEOUT_S)
            registration = None
            refusal = ""
            if (handler := self._handlers.get(info.type)) is None:
                refusal = f"no handler registered for plugin type: {info.type} at socket {path}"
            else:
                endpoint = self._host_endpoint(info.endpoint) or short_socket
                try:
                    registration = _Registration(info.type, await handler.connect(info, endpoint))
                except ConfigError as error:
                    refusal = str(error)
            status = pb.RegistrationStatus(plugin_registered=not refusal, error=refusal)
            try:
                await stub.NotifyRegistrationStatus(status, timeout=TIMEOUT_S)
            except grpc.aio.AioRpcError:
                if registration is not None:
                    await registration.plugin.close()
                raise
        if handler is not None and refusal:
            raise ConfigError(refusal)
        log.info("plugin registration", name=info.name, type=info.type, refused=refusal)
        return registration

    def _host_endpoint(self, endpoint: str) -> str:
        """Return the host's path of the endpoint that a plugin reports.

        A plugin in a pod reports a path of the node, which on the host is in the node's data
        directory. If the socket is not there, the endpoint is returned unchanged.
        """
        path = kubelet_dir.on_host(Path(endpoint), self._data_dir)
        if path == Path(endpoint) and path.is_absolute():
            path = self._data_dir / node_root.DIRECTORY / os.path.realpath(path).lstrip("/")
        if not path.is_relative_to(self._data_dir) or not os.path.exists(path):
            return endpoint
        return f"{self._short_data_dir}/{path.relative_to(self._data_dir)}"


def _sockets(paths: Iterable[Path]) -> Iterator[Socket]:
    """Yield the paths that are sockets, skipping any that have been removed."""
    for path in paths:
        with suppress(FileNotFoundError):
            file_stat = path.stat()
            if stat.S_ISSOCK(file_stat.st_mode):
                yield Socket(file_stat.st_mtime_ns, path, file_stat.st_ino)
