"""/metrics/relay/JOB: metrics of this machine's other components, which listen on loopback.

The caller's token is forwarded, and the agent's certificate is not sent, so that the component
authorizes the caller itself. A component without TLS (the store) never gets the token.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pybernetes.component.trust import client_context
from pybernetes.contracts.metrics_targets import Target
from pybernetes.formats.http1 import HttpError
from pybernetes.transport.http.reply import Disconnected, Reply
from pybernetes.transport.http.request import Request

from .responses import RequestError

TIMEOUT_S: Final = 120.0
"""Long enough for a scrape of the state metrics. A client that disconnects ends the wait."""
FORWARDED_HEADERS: Final = ("Content-Type", "Content-Encoding")


class Relay:
    """Fetches metrics for a caller on another machine."""

    def __init__(self, targets: Iterable[Target], ca: Path) -> None:
        self._targets = {target.job: target for target in targets}
        self._ca = ca

    async def serve(self, job: str, request: Request, reply: Reply) -> None:
        """Stream the component's response, which may exceed 100 MB.

        Raises RequestError, HttpError.
        """
        target = self._targets.get(job)
        if target is None:
            raise RequestError(404, f"this node does not relay the metrics of {job!r}")
        import aiohttp

        headers = {"Accept-Encoding": request.header("accept-encoding") or "identity"}
        if target.scheme == "https" and (credentials := request.header("authorization")):
            headers["Authorization"] = credentials
        timeout = aiohttp.ClientTimeout(TIMEOUT_S)
        try:
            context = client_context(ca_file=self._ca)
            async with (
                aiohttp.ClientSession(timeout=timeout, auto_decompress=False) as session,
                session.get(
                    target.url, headers=headers, ssl=context, allow_redirects=False
                ) as response,
            ):
                names = [name for name in FORWARDED_HEADERS if name in response.headers]
                reply.start(response.status, [(name, response.headers[name]) for name in names])
                async for chunk in response.content.iter_any():
                    await reply.write(chunk)
        except Disconnected:  # our own caller has left, which is no failure of the component
            raise
        except (aiohttp.ClientError, OSError) as error:
            # This also aborts a started response, so that a truncated body does not look complete.
            raise HttpError(502, f"{target.url}: {str(error) or 'timed out'}") from None
        reply.end()
