"""Sets the host's sysctls that pods need, and restores them when the last cluster goes.

Linux forwards a packet if the interface on which it arrives has `forwarding` set. Replies to pods
may arrive on any interface, so each gets that setting. One nftables table for all clusters, the
*forwarding filter*, lets those interfaces forward only to a cluster.

`net.ipv4.ip_forward`, which sets all interfaces at once, is never written. So if it is on, the
administrator or a program such as Docker wants the host to route. The filter is then removed, and
the interfaces are left as they are.

Each change is first recorded (`setting_records.py`), so a kill at any instant can be undone.
"""

import asyncio
from contextlib import suppress
from ipaddress import IPv4Network
from pathlib import Path
from typing import Final

from pybernetes.linux import close_wait
from pybernetes.linux.netlink import NO_OWNER, Netlink
from pybernetes.linux.netlink_events import RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_NETCONF, watching
from pybernetes.logs import get_logger

from ..core import forwarding
from .interfaces import Interface, list_interfaces
from .nftables import Nftables
from .setting_records import Kind, Record, Records, locked

IP_FORWARD: Final = Path("/proc/sys/net/ipv4/ip_forward")
CHECK_S: Final = 30.0
"""The interval for retries, and for polling the settings that send no notifications."""
PAUSE_S: Final = 0.02
"""The pause between syncs, to batch changes."""

log = get_logger("host-settings")


class HostSettings:
    """One cluster's share of the settings. `apply` and `release` block, and raise OSError."""

    def __init__(self, pods: IPv4Network) -> None:
        self._record = Record(Kind.CLUSTER, int(pods.network_address), pods.prefixlen)
        self._nftables = Nftables()
        self.stale = asyncio.Event()
        """Set this when the filter may have been deleted."""

    async def run(self) -> None:
        """Apply the settings now and after each change on the host, until cancelled."""
        last_error = ""
        with watching(RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_NETCONF, self.stale.set):
            while True:
                self.stale.clear()
                try:
                    await asyncio.to_thread(self.apply)
                    last_error = ""
                except OSError as error:
                    if str(error) != last_error:
                        log.error("cannot set a sysctl for pod egress", error=str(error))
                    last_error = str(error)
                await asyncio.sleep(PAUSE_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(CHECK_S):
                        await self.stale.wait()

    def apply(self) -> None:
        """Set what is missing, as on a new interface or after a reload of the firewall."""
        with Netlink() as kernel, locked(kernel) as records:
            records.add(self._record)
            if _is_on(IP_FORWARD):
                self._leave_forwarding_to_host(kernel, records)
            else:
                self._enable_forwarding(kernel, records)
            _extend_close_wait(records)

    def release(self) -> None:
        """Give the share up. If no other cluster has one, restore the settings."""
        with Netlink() as kernel, locked(kernel) as records:
            for record in records.of(Kind.CLUSTER):
                # A dead cluster's range may have been taken over with another prefix length.
                if record.value == self._record.value:
                    records.delete(record)
            if not records.of(Kind.CLUSTER):
                _disable_forwarding(kernel, records)
                self._forget_forwarding(records)
                _restore_close_wait(records)
            elif _is_on(IP_FORWARD):
                self._forget_forwarding(records)
            else:
                self._write_filter(kernel, records)

    def _enable_forwarding(self, kernel: Netlink, records: Records) -> None:
        disabled = [interface for interface in list_interfaces(kernel) if _is_disabled(interface)]
        for interface in disabled:
            records.add(Record(Kind.FORWARDING, interface.number))
        self._write_filter(kernel, records)  # before any interface forwards
        for interface in disabled:
            _set_forwarding(interface, is_on=True)

    def _leave_forwarding_to_host(self, kernel: Netlink, records: Records) -> None:
        self._forget_forwarding(records)
        # A new interface follows `conf/default/forwarding`, which may be off even so.
        pod_networks = _pod_networks(records)
        for interface in list_interfaces(kernel):
            if interface.belongs_to_cluster(pod_networks):
                _set_forwarding(interface, is_on=True)

    def _forget_forwarding(self, records: Records) -> None:
        if self._nftables.has_table(forwarding.TABLE):
            self._nftables.remove(forwarding.TABLE)
        records.delete_all(Kind.FILTER)
        records.delete_all(Kind.FORWARDING)

    def _write_filter(self, kernel: Netlink, records: Records) -> None:
        changed = _changed_interfaces(kernel, records)
        pod_networks = _pod_networks(records)
        limited = [
            interface for interface in changed if not interface.belongs_to_cluster(pod_networks)
        ]
        # A worker forwards some addresses of its load balancer range; see `network/relays.py`.
        local_ranges = [network for network, owner in kernel.local_networks() if owner != NO_OWNER]
        desired = forwarding.Filter(
            interfaces=[interface.number for interface in limited],
            bridges=[interface.number for interface in limited if interface.is_bridge],
            destinations=sorted({*pod_networks, *local_ranges}),
        )
        # Each write wakes the other proxies, so a filter that is up to date must be left alone.
        written = Record(Kind.FILTER, desired.checksum())
        if records.of(Kind.FILTER) != [written] or not self._nftables.has_table(forwarding.TABLE):
            records.delete_all(Kind.FILTER)
            self._nftables.commit(desired.messages())
            records.add(written)


def _pod_networks(records: Records) -> list[IPv4Network]:
    return [IPv4Network((record.value, record.detail)) for record in records.of(Kind.CLUSTER)]


def _changed_interfaces(kernel: Netlink, records: Records) -> list[Interface]:
    """Return the interfaces that did not forward before, and forget those that are gone."""
    indexes = {record.value for record in records.of(Kind.FORWARDING)}
    interfaces = list_interfaces(kernel, also=indexes)
    for index in indexes - {interface.number for interface in interfaces}:
        records.delete(Record(Kind.FORWARDING, index))
    return [interface for interface in interfaces if interface.number in indexes]


def _disable_forwarding(kernel: Netlink, records: Records) -> None:
    changed = _changed_interfaces(kernel, records)
    if not changed or _is_on(IP_FORWARD):
        return
    for interface in changed:
        _set_forwarding(interface, is_on=False)
    if _is_on(IP_FORWARD):  # another program has turned it on just now, and needs every interface
        for interface in changed:
            _set_forwarding(interface, is_on=True)


def _extend_close_wait(records: Records) -> None:
    timeout_s = int(close_wait.SYSCTL.read_text())
    if timeout_s < close_wait.TIMEOUT_S:
        records.delete_all(Kind.CLOSE_WAIT)
        records.add(Record(Kind.CLOSE_WAIT, timeout_s))
        close_wait.extend_timeout()


def _restore_close_wait(records: Records) -> None:
    for record in records.of(Kind.CLOSE_WAIT):
        is_still_ours = int(close_wait.SYSCTL.read_text()) == close_wait.TIMEOUT_S
        if is_still_ours:
            close_wait.SYSCTL.write_text(str(record.value))
        records.delete(record)


def _is_disabled(interface: Interface) -> bool:
    try:
        return not _is_on(_forwarding_of(interface))
    except FileNotFoundError:  # the interface has just been deleted
        return False


def _set_forwarding(interface: Interface, *, is_on: bool) -> None:
    setting = _forwarding_of(interface)
    with suppress(FileNotFoundError):  # the interface has just been deleted
        if _is_on(setting) != is_on:  # some containers may only read it
            setting.write_text("1" if is_on else "0")


def _forwarding_of(interface: Interface) -> Path:
    return Path("/proc/sys/net/ipv4/conf", interface.name, "forwarding")


def _is_on(setting: Path) -> bool:
    return int(setting.read_text()) != 0
