"""Applies the ConfigMap kube-system/kube-dns: stub domains and upstream servers.

The last valid content is kept on disk, so it also applies after a restart while the API server is
down or the ConfigMap is invalid.
"""

import asyncio
from collections.abc import Mapping
from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.component.files import replace_file
from pybernetes.component.logs import get_logger

from .config import Config
from .core import stub_domains, wire
from .forwarder import Forwarder

log = get_logger("dns")


class DnsConfig:
    """Applies the ConfigMap's last valid content to a forwarder."""

    def __init__(
        self,
        config: Config,
        saved: Path | None,
        maps: Informer[ConfigMap],
        forwarder: Forwarder,
        events: EventRecorder,
    ) -> None:
        self._config = config
        self._saved = saved
        self._maps = maps
        self._forwarder = forwarder
        self._events = events
        self._changed = asyncio.Event()
        self._restore()
        maps.add_handler(self._apply)

    async def run(self) -> None:
        """Look for forwarding loops after each change, until cancelled."""
        await self._maps.synced.wait()
        if not self._maps.list():  # the ConfigMap was deleted while the proxy was down
            self._apply(None, None)
        while True:
            await self._changed.wait()
            self._changed.clear()
            for config_map in self._maps.list():
                await self._report_loops(config_map)

    def _apply(self, old: ConfigMap | None, new: ConfigMap | None) -> None:
        try:
            self._use(new.data if new else {})
        except ValueError as error:
            assert new is not None
            self._warn(new, "InvalidDNSConfig", f"{error}; the last valid settings stay in use")
            return
        self._save(new.data if new else {})
        self._changed.set()

    def _use(self, data: Mapping[str, str]) -> None:
        own_server = self._config.dns_address, self._config.dns_port
        self._forwarder.forwarding = stub_domains.parse(
            data, self._config.cluster_domain, own_server
        )
        log.info("forwarding settings applied", domains=len(self._forwarder.forwarding))

    async def _report_loops(self, subject: ConfigMap) -> None:
        for domain, servers in self._forwarder.forwarding.items():
            for address, port in servers:
                if self._changed.is_set():
                    return
                if await self._forwarder.detects_loop(domain, (address, port)):
                    names = ".".join(wire.labels_of(domain)) or "external names"
                    text = f"{address} port {port} forwards queries for {names} back to cluster DNS"
                    self._warn(subject, "DNSForwardingLoop", text)

    def _warn(self, subject: ConfigMap, reason: str, message: str) -> None:
        log.error("fault in the kube-dns ConfigMap", reason=reason, message=message)
        self._events.event(subject, "Warning", reason, message)

    def _restore(self) -> None:
        try:
            if self._saved is not None and self._saved.exists():
                self._use(msgspec.json.decode(self._saved.read_bytes(), type=dict[str, str]))
        except (OSError, ValueError, msgspec.MsgspecError) as error:
            log.warning("saved forwarding settings are unreadable", error=str(error))

    def _save(self, data: Mapping[str, str]) -> None:
        if self._saved is None:
            return
        try:
            if data:
                self._saved.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
                replace_file(self._saved, msgspec.json.encode(data), 0o666, fsync=False)
            else:
                self._saved.unlink(missing_ok=True)
        except OSError as error:
            log.warning("cannot save the forwarding settings", error=str(error))
