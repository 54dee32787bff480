"""/metrics/relay/JOB: metrics of this machine's other components, which listen on loopback.

The caller's token is passed on, and no certificate of ours, so that the component authorizes the
caller itself. A component without TLS (the store) never gets the token.
"""

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from pybernetes.component.trust import client_context
from pybernetes.machinery.metrics_targets import Target
from pybernetes.transport.http.request import Request

from .responses import Refused, Response

TIMEOUT_S: Final = 10.0


class Relay:
    """Fetches metrics for a caller on another machine."""

    def __init__(self, targets: Iterable[Target], ca: Path) -> None:
        self._targets = {each.job: each for each in targets}
        self._ca = ca

    async def fetch(self, job: str, request: Request) -> Response:
        """Return the component's response. Raises Refused."""
        target = self._targets.get(job)
        if target is None:
            raise Refused(404, f"this node does not relay the metrics of {job!r}")
        import aiohttp

        credentials = request.header("authorization") if target.scheme == "https" else ""
        headers = {"Authorization": credentials} if credentials else {}
        try:
            context = client_context(ca_file=self._ca)
            async with (
                aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S)) as session,
                session.get(target.url, headers=headers, ssl=context, allow_redirects=False) as got,
            ):
                content_type = got.headers.get("Content-Type", "text/plain")
                return Response(await got.read(), content_type, got.status)
        except (aiohttp.ClientError, OSError) as error:
            raise Refused(502, f"{target.url}: {str(error) or 'timed out'}") from None
