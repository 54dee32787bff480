"""Writes the nftables table that enforces NetworkPolicies to the kernel.

Usually only what has changed is written.
"""

import asyncio
import errno
from collections.abc import Iterator, Sequence
from ipaddress import IPv4Network
from typing import Final

from pybernetes.contracts import policy_table
from pybernetes.logs import get_logger

from ..core import nft
from ..core.policy import ruleset
from ..core.policy.compiler import Compiler, Layout
from ..core.policy.elements import Changes, Element
from ..firewall.nftables import Nftables

BATCH_BYTES_MAX: Final = 200_000
"""The maximum batch size, which fits an unprivileged process's send buffer with default sysctls."""

log = get_logger("policy")


class KernelTable:
    """The NetworkPolicy nftables table. Not safe for concurrent tasks. Methods raise OSError."""

    def __init__(self, nftables: Nftables, pods: IPv4Network, bridge: str = "") -> None:
        self._bridge = bridge
        self._nftables = nftables
        self._pod_cidr = pods
        self._name = policy_table.name(pods)
        self._staging_name = policy_table.staging_name(pods)
        self._layout: Layout | None = None
        """The layout of the kernel's table; None if its content is unknown."""

    def exists(self) -> bool:
        """Return whether the kernel has the table."""
        return self._nftables.has_table(self._name)

    async def wait_until_missing(self) -> None:
        """Return once the table does not exist."""
        await self._nftables.wait_until_missing(self._name)

    async def write(self, compiler: Compiler) -> None:
        """Bring the kernel's table up to date with the compiler.

        Only the changes are written, unless the table's content is unknown or the update fails. The
        whole table is then replaced. The compiler must not change during the call.
        """
        old_layout = self._layout
        layout = compiler.layout
        changes = compiler.elements.take_changes()
        self._layout = None  # unknown, until the write has succeeded
        is_updated = False
        if old_layout is not None:
            changed_layout = None if layout == old_layout else layout
            is_updated = await asyncio.to_thread(self._update, changed_layout, changes)
        if not is_updated:
            all_elements = [*compiler.elements.counts]  # the keys of `counts` are the elements
            await asyncio.to_thread(self._replace, layout, all_elements)
            log.info("installed nftables table", table=self._name, policies=len(compiler.policies))
        self._layout = layout

    async def remove(self) -> None:
        """Delete the table, if it exists."""
        self._layout = None
        await asyncio.to_thread(self._nftables.remove, self._staging_name)
        await asyncio.to_thread(self._nftables.remove, self._name)

    def _update(self, changed_layout: Layout | None, changes: Changes) -> bool:
        """Apply changes to the existing table; return False if it has to be replaced instead."""
        if not (messages := ruleset.update(self._name, self._pod_cidr, changed_layout, changes)):
            return self.exists()
        try:
            self._nftables.commit(messages)
        except OSError as error:  # the table was edited externally, or the change is too large
            log.info("cannot update the nftables table, will replace it", error=str(error))
            return False
        return True

    def _replace(self, layout: Layout, elements: Sequence[Element]) -> None:
        """Replace the table, in one transaction if it fits.

        A larger table needs several transactions, and is incomplete between them. So a staging copy
        is written first, which filters the traffic while the real table is written. The last
        messages delete the staging copy.
        """
        table = ruleset.creation(self._name, self._pod_cidr, layout, elements, self._bridge)
        table += nft.deletion(self._staging_name)
        try:
            self._nftables.commit(table)
        except OSError as error:
            if error.errno != errno.EMSGSIZE:
                raise
            staging = ruleset.creation(
                self._staging_name, self._pod_cidr, layout, elements, self._bridge
            )
            for batch in (*_batches(staging), *_batches(table)):
                self._nftables.commit(batch)


def _batches(messages: Sequence[nft.Message]) -> Iterator[Sequence[nft.Message]]:
    """Split messages into batches of at most BATCH_BYTES_MAX."""
    first = 0
    batch_bytes = 0
    for index, (_, _, content) in enumerate(messages):
        message_bytes = len(nft.encode(content))
        if batch_bytes + message_bytes > BATCH_BYTES_MAX:
            yield messages[first:index]
            first = index
            batch_bytes = 0
        batch_bytes += message_bytes
    yield messages[first:]
