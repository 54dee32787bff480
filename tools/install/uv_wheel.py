"""Downloads uv from the user's index, in a fraction of the time that pip needs for it.

It handles only the usual case: HTTPS without a login. Source: PEP 503.
"""

import hashlib
import html
import io
import os
import platform
import re
import ssl
import zipfile
from pathlib import Path
from urllib import request
from urllib.parse import urljoin, urlsplit

import index_settings
from index_settings import Settings

SILENCE_S = 15.0
"""The socket timeout after which the index counts as unreachable."""


def download(version: str, settings: Settings, target: Path) -> None:
    """Write the program to a file. Raises OSError or HTTPException."""
    index = index_settings.index_url(settings)
    if index is None:
        raise OSError("no index may be used")
    if urlsplit(index).scheme != "https" or urlsplit(index).username is not None:
        raise OSError("the index has a login, or does not use HTTPS")
    opener = _opener(settings)
    with opener.open(f"{index.rstrip('/')}/uv/", timeout=SILENCE_S) as response:
        page = response.read().decode(errors="replace")
        link = urljoin(response.url, _find_link(page, version))
    url, _, sha256 = link.partition("#sha256=")
    with opener.open(url, timeout=SILENCE_S) as response:
        wheel = response.read()
    if hashlib.sha256(wheel).hexdigest() != sha256:
        raise OSError("uv's wheel does not have the checksum that the index gives")
    with zipfile.ZipFile(io.BytesIO(wheel)) as archive:
        target.write_bytes(archive.read(f"uv-{version}.data/scripts/uv"))
    target.chmod(0o755)


def _opener(settings: Settings) -> request.OpenerDirector:
    variables = index_settings.uv_environment(settings, os.environ)
    context = ssl.create_default_context(cafile=variables.get("SSL_CERT_FILE") or None)
    proxies = request.getproxies()
    if proxy := settings.of_pip.get("proxy"):
        proxies = {"http": proxy, "https": proxy}
    return request.build_opener(
        request.ProxyHandler(proxies), request.HTTPSHandler(context=context)
    )


def _find_link(page: str, version: str) -> str:
    """Return the link to the wheel for this machine."""
    family = "manylinux" if platform.libc_ver()[0] == "glibc" else "musllinux"
    name = re.compile(rf"uv-{re.escape(version)}-.*{family}[_\d]+_{platform.machine()}\b")
    for link in re.findall(r'href="([^"]+)"', page):
        if name.search(link):
            return html.unescape(link)
    raise OSError(f"the index lists no wheel of uv {version} for this machine")
