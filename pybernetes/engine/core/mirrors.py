"""The mirrors of a registry, and where a mirror serves an image. Pure.

Source: containerd, its manual on hosts.toml, and registryEndpoints of its CRI plugin.
"""

from collections.abc import Iterable
from dataclasses import field, replace
from urllib.parse import unquote

from pybernetes.primitives.dataclass import dataclass

from .references import Reference

ANY_REGISTRY = "*"
API_VERSION = "v2"
OVERRIDE_PATH = "override_path"
"""An address that ends in `?override_path` keeps its path as the API's root, without a `/v2`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Mirror:
    """A host that serves the images of another registry."""

    host: str
    """The mirror's host name, with its port if it has one."""
    api_root: str = f"/{API_VERSION}"
    """The start of each URL's path: `/v2` in `/v2/library/nginx/manifests/latest`."""
    allows_http: bool = False
    user: str = ""
    password: str = field(default="", repr=False)

    def __str__(self) -> str:
        return self.host + self.api_root.removesuffix(f"/{API_VERSION}")

    def own_name(self, image: Reference) -> Reference:
        """Return the name that an image has at this mirror, to which logins and tokens refer.

        With the API root /v2/cache, docker.io/library/nginx is HOST/cache/library/nginx.
        """
        _, _, project = f"{self.api_root}/".partition(f"/{API_VERSION}/")
        return replace(image, registry=self.host, path=project + image.path)


def parse(address: str) -> Mirror:
    """Parse `[http[s]://][user:password@]host[:port][/path][?override_path]`.

    `/v2` is appended to a path that lacks this component, unless `?override_path` is given. Raises
    ValueError, whose message never contains the password.
    """
    scheme, _, rest = address.rpartition("://")
    if scheme not in ("", "http", "https"):
        raise ValueError("the scheme must be http or https")
    authority, slash, after_authority = rest.partition("/")
    user_info, _, after_login = authority.rpartition("@")
    user, _, password = user_info.partition(":")
    host_and_path, _, query = (after_login + slash + after_authority).partition("?")
    host, _, path = host_and_path.partition("/")
    if not host:
        raise ValueError("the mirror has no host")
    if "@" in after_authority:
        raise ValueError('write "/" in a password as %2F')
    if query not in ("", OVERRIDE_PATH) or "#" in host_and_path:
        raise ValueError(f"only ?{OVERRIDE_PATH} may follow the path")
    components = [component for component in path.split("/") if component]
    if API_VERSION not in components and not query:
        components.append(API_VERSION)
    return Mirror(
        host=host,
        api_root="".join(f"/{component}" for component in components),
        allows_http=scheme == "http",
        user=unquote(user),
        password=unquote(password),
    )


def mirrors_of(registry: str, addresses: Iterable[tuple[str, str]]) -> list[Mirror]:
    """Return a registry's mirrors among (registry, address) pairs, or else those of `*`."""
    pairs = list(addresses)
    own = [address for name, address in pairs if name == registry]
    fallback = [address for name, address in pairs if name == ANY_REGISTRY]
    return [parse(address) for address in own or fallback]


def belongs_to_registry(host: str, *, registry: str, mirror: str) -> bool:
    """Return whether a host, such as a token service, is the registry's and not its mirror's.

    For example, auth.docker.io belongs to docker.io, unless the mirror is in that domain too.
    """
    if host == registry:
        return True
    return _domain(host) == _domain(registry) and _domain(host) != _domain(mirror)


def _domain(host: str) -> list[str]:
    """Return the last two labels of a host's name."""
    return host.partition(":")[0].split(".")[-2:]


def without_login(text: str) -> str:
    """Return what follows the last `@` of a text, so that it shows no user or password."""
    return text.rpartition("@")[2]
