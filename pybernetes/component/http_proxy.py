"""Proxy selection for outbound requests, by Go's rules for HTTP_PROXY, HTTPS_PROXY and NO_PROXY.

Source: golang.org/x/net/http/httpproxy, which Kubernetes, containerd and Docker use.
"""

import base64
import os
from collections.abc import Mapping
from ipaddress import IPv4Address, IPv6Address, ip_address, ip_network
from typing import TYPE_CHECKING, Final
from urllib.parse import SplitResult, unquote_to_bytes, urlsplit

if TYPE_CHECKING:
    from aiohttp import ClientHandlerType, ClientRequest, ClientResponse

DEFAULT_PORTS: Final = {"http": 80, "https": 443}


class ProxyError(OSError):
    """The proxy setting is invalid, or the proxy rejects the request."""


def proxy_for(
    scheme: str, host: str, port: int, environment: Mapping[str, str] = os.environ
) -> SplitResult | None:
    """Return the proxy's URL for a destination, None to connect directly. Raises ProxyError."""
    name = f"{scheme.upper()}_PROXY"
    setting = _getenv_upper_or_lower(environment, name)
    address = _parse_ip(host)
    host = host.lower()
    is_local = host == "localhost" or (address is not None and address.is_loopback)
    if not setting or is_local:
        return None
    no_proxy_entries = _getenv_upper_or_lower(environment, "NO_PROXY").lower().split(",")
    if any(_no_proxy_matches(entry.strip(), host, address, port) for entry in no_proxy_entries):
        return None
    try:
        url = urlsplit(setting if "://" in setting else f"http://{setting}")
        is_valid = bool(url.hostname) and url.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:  # the message omits the value, which may hold a password
        raise ProxyError(f"{name} is not a valid URL")
    if url.scheme not in DEFAULT_PORTS:
        raise ProxyError(f"{name}: only http and https proxies are supported, not {url.scheme}")
    return url


async def proxy_middleware(
    request: "ClientRequest", handler: "ClientHandlerType"
) -> "ClientResponse":
    """Choose the proxy for each request of an aiohttp session, and again for each redirect."""
    import aiohttp

    url = request.url
    try:
        proxy = proxy_for(url.scheme, url.raw_host or "", url.port or 0)
    except ProxyError as error:
        raise aiohttp.ClientConnectionError(str(error)) from None
    if proxy:
        _send_through(proxy, request)
    try:
        return await handler(request)
    # aiohttp's error names the proxy but not the destination, and holds the proxy's password.
    except aiohttp.ClientHttpProxyError as error:
        authority = f"{url.host_subcomponent}:{url.port}"
        raise aiohttp.ClientConnectionError(refusal(error.status, authority)) from None


def _send_through(proxy: SplitResult, request: "ClientRequest") -> None:
    """Set a request's proxy. We build the login header, which aiohttp would encode as Latin-1."""
    from yarl import URL

    _login, _, host_and_port = proxy.netloc.rpartition("@")
    proxy_url = URL(f"{proxy.scheme}://{host_and_port}")
    headers = login_headers(proxy)
    # With HTTPS, the login goes into the CONNECT request, so that the destination never sees it.
    if request.is_ssl():
        request.update_proxy(proxy_url, None, headers)
    else:
        request.update_proxy(proxy_url, None, None)
        request.headers.update(headers)


def login_headers(proxy: SplitResult) -> dict[str, str]:
    """Return the header for the login in a proxy's URL, if any. As in Go, its bytes are kept."""
    if proxy.username is None:
        return {}
    login = unquote_to_bytes(os.fsencode(f"{proxy.username}:{proxy.password or ''}"))
    return {"Proxy-Authorization": f"Basic {base64.b64encode(login).decode()}"}


def refusal(status: int, authority: str) -> str:
    """Return the error text for a proxy's response to a CONNECT to `host:port`."""
    return f"proxyconnect: the proxy responded with status {status} for {authority}"


def _getenv_upper_or_lower(environment: Mapping[str, str], name: str) -> str:
    return environment.get(name) or environment.get(name.lower(), "")


def _parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    try:
        address = ip_address(text)
    except ValueError:
        return None
    return getattr(address, "ipv4_mapped", None) or address


def _no_proxy_matches(
    entry: str, host: str, address: IPv4Address | IPv6Address | None, port: int
) -> bool:
    """Return whether one entry of NO_PROXY covers a destination."""
    if entry == "*":
        return True
    if "/" in entry:
        try:
            return address is not None and address in ip_network(entry, strict=False)
        except ValueError:
            return False
    if entry.count(":") == 1 or "]:" in entry:  # `host:port` or `[IPv6]:port`
        entry, _, only_port = entry.rpartition(":")
        if only_port and only_port != str(port):
            return False
    if address is not None:
        return address == _parse_ip(entry.strip("[]"))
    if entry.startswith((".", "*.")):  # subdomains only
        return host.endswith(entry.removeprefix("*"))
    return bool(entry) and (host == entry or host.endswith(f".{entry}"))
