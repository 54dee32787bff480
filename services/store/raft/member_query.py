"""Asks other members for the member list, each on a connection that serves only this request.

The caller sends no Hello, so it need not be a member: it may be joining, or have been removed.
"""

import asyncio
import ssl
from collections.abc import Iterable

from pybernetes.component.tls import TlsFiles
from pybernetes.logs import get_logger

from . import messages
from .messages import MalformedFrame, MembersRequest, MembersResponse
from .peer_streams import CONNECT_S, ConnectionLost, read_until_eof, tls_contexts, write_message

log = get_logger("peers")


async def fetch_members(addresses: Iterable[str], tls: TlsFiles | None) -> MembersResponse | None:
    """Return the member list from the first address that responds, or None."""
    _, client_tls = tls_contexts(tls)
    for peer_address in addresses:
        host, _, port = peer_address.rpartition(":")
        try:
            async with asyncio.timeout(CONNECT_S):
                reader, writer = await asyncio.open_connection(
                    host.strip("[]"), int(port), ssl=client_tls
                )
                try:
                    write_message(writer, MembersRequest(messages.PROTOCOL))
                    for response in await read_until_eof(reader):
                        if isinstance(response, MembersResponse):
                            return response
                finally:
                    writer.transport.abort()
        except (OSError, TimeoutError, ssl.SSLError, ConnectionLost, MalformedFrame) as error:
            log.info("cannot ask a member", address=peer_address, reason=str(error))
    return None
