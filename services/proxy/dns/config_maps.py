"""Configures cluster DNS from the ConfigMaps kube-dns, coredns and coredns-custom in kube-system.

The last valid content is kept on disk, so it also applies after a restart while the API server is
down or a ConfigMap is invalid.
"""

import asyncio
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import msgspec

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.events import EventRecorder
from pybernetes.client.informer import Informer
from pybernetes.contracts.dns_names import COREDNS_CONFIG_MAPS
from pybernetes.formats import coredns
from pybernetes.logs import get_logger

from ..config import Config
from ..core import stub_domains, wire
from ..core.custom_names import CustomNames, forwarding_of
from ..core.resolvers import Forwarding
from ..core.zone import Zone
from ..saved_files import SavedFiles
from .forwarder import Forwarder

log = get_logger("dns")


class DnsConfig:
    """Applies each ConfigMap's last valid content to the zone and the forwarder.

    The zone answers queries for the cluster's names, and the forwarder sends other queries to
    upstream servers.
    """

    def __init__(
        self,
        config: Config,
        saved_paths: Mapping[str, Path],
        informers: Mapping[str, Informer[ConfigMap]],
        zone: Zone,
        forwarder: Forwarder,
        events: EventRecorder,
        files: SavedFiles,
    ) -> None:
        """The keys of `saved_paths` and `informers` are the names of the ConfigMaps."""
        self._cluster_domain = config.cluster_domain
        self._own_server = config.dns_address, config.dns_port
        self._saved_paths = saved_paths
        self._files = files
        self._informers = informers
        self._zone = zone
        self._forwarder = forwarder
        self._events = events
        self._coredns_blocks = {
            name: list[tuple[str, coredns.Block]]() for name in COREDNS_CONFIG_MAPS
        }
        """The parsed server blocks of each ConfigMap that is in CoreDNS's format."""
        self._forwarding: dict[str, Forwarding] = {
            name: {} for name in (*self._coredns_blocks, *informers)
        }
        """The servers by domain that each ConfigMap asks for; a later ConfigMap has priority."""
        self._changed = asyncio.Event()
        for name, informer in informers.items():
            self._restore(name)
            informer.add_handler(partial(self._on_change, name))

    async def run(self) -> None:
        """Look for forwarding loops after each change, until cancelled."""
        for name, informer in self._informers.items():
            await informer.synced.wait()
            if not informer.list():  # it may have been deleted while the proxy was down
                self._on_change(name, old=None, new=None)
        while True:
            await self._changed.wait()
            self._changed.clear()
            for informer in self._informers.values():
                for config_map in informer.list():
                    await self._report_loops(config_map)

    def _on_change(self, name: str, old: ConfigMap | None, new: ConfigMap | None) -> None:
        """Apply and save a changed ConfigMap, or report why it is invalid."""
        try:
            warnings = self._apply_data(name, new.data if new else {})
        except ValueError as error:
            assert new is not None
            self._warn(new, "InvalidDNSConfig", f"{error}; the last valid settings stay in use")
            return
        if new and warnings:
            self._warn(new, "IgnoredDNSConfig", "; ".join(warnings))
        self._save(name, new.data if new else {})
        self._changed.set()

    def _apply_data(self, name: str, data: Mapping[str, str]) -> list[str]:
        """Put a ConfigMap's data into effect; return a warning for each part that is ignored.

        Raises ValueError, and then changes nothing.
        """
        warnings: list[str] = []
        if name in self._coredns_blocks:
            self._coredns_blocks[name], warnings = coredns.parse(data)
            self._forwarding[name] = forwarding_of(self._coredns_blocks[name], self._own_server)
        else:  # kube-dns, which has its own format
            self._forwarding[name] = stub_domains.parse(
                data, self._cluster_domain, self._own_server
            )
        blocks = [block for map_blocks in self._coredns_blocks.values() for block in map_blocks]
        self._zone.update_rules(CustomNames(blocks).target_of if blocks else None)
        self._forwarder.forwarding = {
            domain: servers
            for forwarding in self._forwarding.values()
            for domain, servers in forwarding.items()
        }
        log.info("settings applied", config_map=name, domains=len(self._forwarding[name]))
        return warnings

    async def _report_loops(self, config_map: ConfigMap) -> None:
        for domain, servers in self._forwarding[config_map.metadata.name].items():
            for address, port in servers:
                if self._changed.is_set():
                    return  # `run` starts over with the new settings
                if await self._forwarder.detects_loop(domain, (address, port)):
                    # The root domain has no labels.
                    names = ".".join(wire.labels_of(domain)) or "external names"
                    text = f"{address} port {port} forwards queries for {names} back to cluster DNS"
                    self._warn(config_map, "DNSForwardingLoop", text)

    def _warn(self, config_map: ConfigMap, reason: str, message: str) -> None:
        name = config_map.metadata.name
        log.warning("fault in a ConfigMap", config_map=name, reason=reason, message=message)
        self._events.event(config_map, "Warning", reason, message)

    def _restore(self, name: str) -> None:
        try:
            if (path := self._saved_paths.get(name)) and path.exists():
                self._apply_data(name, msgspec.json.decode(path.read_bytes(), type=dict[str, str]))
        except (OSError, ValueError, msgspec.MsgspecError) as error:
            log.warning("saved settings are unreadable", config_map=name, error=str(error))

    def _save(self, name: str, data: Mapping[str, str]) -> None:
        if (path := self._saved_paths.get(name)) is None:
            return
        if data:
            self._files.replace(path, msgspec.json.encode(data), mode=0o666)
        else:
            self._files.delete(path)
