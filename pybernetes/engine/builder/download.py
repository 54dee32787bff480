"""Downloads the URL of a Dockerfile's ADD instruction."""

import hashlib
import shutil
from pathlib import Path

import aiohttp

from pybernetes.component.http_proxy import proxy_middleware
from pybernetes.component.trust import client_context

from ..images.registry import CONNECT_TIMEOUT_S, READ_TIMEOUT_S
from ..images.unpack_client import FREE_BYTES_MIN


async def download(url: str, path: Path, checksum: str) -> None:
    """Write the content of a URL to a file. Raises ValueError and OSError.

    `checksum` is the expected `sha256:HEX`, or "" to accept any content.
    """
    session = aiohttp.ClientSession(
        timeout=aiohttp.ClientTimeout(sock_connect=CONNECT_TIMEOUT_S, sock_read=READ_TIMEOUT_S),
        connector=aiohttp.TCPConnector(ssl=client_context()),
        middlewares=(proxy_middleware,),
        # The file must arrive as the server has it, or its checksum would differ.
        headers={"Accept-Encoding": "identity"},
        auto_decompress=False,
        requote_redirect_url=False,  # that would break a signed URL
    )
    try:
        async with session, session.get(url) as response:
            if not response.ok:
                raise ValueError(f"the server responded with {response.status} {response.reason}")
            digest = await _save_body(response, path)
    except (aiohttp.ClientError, TimeoutError) as error:
        raise ValueError(f"the download failed: {str(error) or type(error).__name__}") from error
    if checksum and checksum != digest:
        raise ValueError(f"the download has the checksum {digest}")


async def _save_body(response: aiohttp.ClientResponse, path: Path) -> str:
    """Write a response's body to a file, and return its digest."""
    bytes_max = shutil.disk_usage(path.parent).free - FREE_BYTES_MIN
    digest = hashlib.sha256()
    with path.open("wb") as file:
        async for chunk in response.content.iter_any():
            if file.tell() + len(chunk) > bytes_max:
                raise ValueError("not enough disk space for the download")
            digest.update(chunk)
            file.write(chunk)
    return f"sha256:{digest.hexdigest()}"
