"""kind's containerdConfigPatches: the mirrors, logins and insecure registries in them.

Source: containerd, registryHosts of its CRI plugin.
"""

import json
import tomllib
from collections.abc import Iterator, Sequence
from dataclasses import field
from pathlib import Path
from typing import Any

from pybernetes.cluster.spec import KIND_LOGINS, ClusterError, ClusterSpec
from pybernetes.engine.core import mirrors
from pybernetes.engine.core.references import HUB
from pybernetes.linux.files import replace_file
from pybernetes.primitives.dataclass import dataclass
from pybernetes.services.nodeagent.runtime.choice import recorded_runtime

from ..upstream_flags import ANY, Harmless, is_harmless

AUTH_FIELDS = ("username", "password", "auth", "identitytoken")
"""The fields of a login, which are the same for containerd and in Docker's config.json."""
HARMLESS_FIELDS: Harmless = {
    r"version|debug\..*": ANY,
    # Files get there by an extra mount, which is refused, or by `docker exec`, which fails.
    r"plugins\..*\.registry\.config_path": ANY,
    r"plugins\..*\.auth\.email": ANY,
    r"plugins\..*\.(snapshotter|discard_unpacked_layers|disable_snapshot_annotations)": ANY,
    r"plugins\..*\.(max_concurrent_downloads|sandbox_image|SystemdCgroup)": ANY,
}


@dataclass(slots=True)
class Registries:
    """The registry settings that the patches of one kind config make."""

    mirrors: list[str] = field(default_factory=list)
    """Values of the node agent's --registry-mirrors."""
    insecure: list[str] = field(default_factory=list)
    auths: dict[str, dict[str, str]] = field(default_factory=dict, repr=False)
    """The logins by host, as in Docker's config.json."""
    unsupported: list[str] = field(default_factory=list)
    """The paths of the other fields, unless they are harmless."""


def parse(patches: Sequence[str]) -> Registries:
    """Parse the patches. Raises ValueError, with a message that quotes no secret."""
    registries = Registries()
    for patch in patches:
        for path, value in _leaves(tomllib.loads(patch)):
            # A path starts with "plugins" and the name of the CRI plugin, which are not checked.
            match path[2:], value:
                case ("registry", "mirrors", registry, "endpoint"), list():
                    for endpoint in value:
                        _add_mirror(registries, registry, str(endpoint))
                case ("registry", "configs", host, "tls", "insecure_skip_verify"), bool():
                    if value:
                        registries.insecure.append(host)
                case ("registry", "configs", host, "auth", name), str() if name in AUTH_FIELDS:
                    registries.auths.setdefault(_login_scope(host), {})[name] = value
                case _ if not is_harmless(HARMLESS_FIELDS, ".".join(path), [str(value)]):
                    registries.unsupported.append(".".join(path))
    return registries


def _add_mirror(registries: Registries, registry: str, endpoint: str) -> None:
    """Add a mirror's endpoint. Raises ValueError.

    containerd uses an endpoint's path unchanged as the root of the registry API. Our parser appends
    `/v2` to a path that lacks it, unless the address ends in `?override_path`. So the endpoint is
    parsed in both ways, and gets that suffix if the results differ.
    """
    try:
        mirror = mirrors.parse(endpoint)
        suffix = f"?{mirrors.OVERRIDE_PATH}"
        containerd_view = mirrors.parse(endpoint.removesuffix(suffix) + suffix)
    except ValueError as error:
        raise ValueError(f"the mirror {mirrors.without_login(endpoint)}: {error}") from None
    if containerd_view.api_root in ("", f"/{mirrors.API_VERSION}"):
        address = mirror.host  # from `host` or `host/v2`
    elif containerd_view.api_root == mirror.api_root:
        address = mirror.host + mirror.api_root  # such as `host/v2/cache`
    else:
        address = f"{mirror.host}{containerd_view.api_root}{suffix}"  # `host/cache?override_path`
    registries.mirrors.append(f"{registry}={address}")
    if mirror.user:  # the address is stored in cluster.json, which must have no password
        registries.auths[mirror.host] = {"username": mirror.user, "password": mirror.password}
    if mirror.allows_http:
        registries.insecure.append(mirror.host)


def _login_scope(host: str) -> str:
    """Return Docker's name for a host; containerd knows Docker Hub by the host of its API."""
    return HUB if host == f"registry-1.{HUB}" else host


def _leaves(tree: Any, *path: str) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield each value in nested dictionaries, with the keys that lead to it."""
    if isinstance(tree, dict):
        for key, value in tree.items():
            yield from _leaves(value, *path, key)
    else:
        yield path, tree


def save_logins(patches: Sequence[str], data_dir: Path) -> dict[str, str]:
    """Write the logins to a private file; return the fields of ClusterSpec that refer to it."""
    auths = parse(patches).auths
    if not auths:
        return {}
    path = data_dir / KIND_LOGINS
    replace_file(path, json.dumps({"auths": auths}).encode())
    return {"docker_login": str(path)}


def check_runtime(spec: ClusterSpec) -> None:
    """Raise ClusterError if the runtime of a started cluster does not use its registry settings."""
    # "registries" is a pair of lists: the mirrors and the insecure registries.
    if not any(spec.kind_nodes[0]["registries"]):
        return
    choice = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    runtime = choice.runtime if choice else spec.runtime
    if runtime in ("docker", "cri"):
        raise ClusterError(
            f"containerdConfigPatches: the {runtime} runtime pulls with its engine's own settings."
            " Remove mirrors and insecure_skip_verify, or unset PYBERNETES_KIND_RUNTIME"
        )
