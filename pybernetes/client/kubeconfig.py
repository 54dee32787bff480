"""Reads the server address and the credentials from a kubeconfig file.

A "tree" is a whole parsed kubeconfig. Its lists hold named items, such as
`{"name": "admin", "user": {...}}`. An "entry" is the inner mapping of such an item: one cluster,
user or context. The helpers take the kubeconfig's `path` for their error messages, and to resolve
relative file names.

Source: https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/.
"""

import base64
import binascii
import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from urllib.parse import SplitResult, urlsplit

from pybernetes.component import yaml_text
from pybernetes.component.tls import TlsFiles
from pybernetes.formats import yaml_values
from pybernetes.linux.files import replace_file
from pybernetes.primitives.dataclass import dataclass

from .tokens import Token

VARIABLE = "KUBECONFIG"
DEFAULT_PATH = ".kube/config"
"""The default kubeconfig path, relative to the home directory."""


PROXY = "proxy"
"""The name of the context for the proxy in a new node's kubeconfig."""
NODE_SETTINGS = "pybernetes.io/node"
"""An extension of a cluster entry that holds the flags of the cluster's node agents."""

_UNSUPPORTED_KEYS = {
    "cluster": ("proxy-url", "insecure-skip-tls-verify"),
    "user": (
        "exec",
        "auth-provider",
        "username",
        "password",
        "as",
        "as-uid",
        "as-groups",
        "as-user-extra",
    ),
}
_CERTIFICATE_KEYS = (
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
)
_FILE_NAME_KEYS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")


class KubeconfigError(ValueError):
    """A kubeconfig is invalid or unsupported; the message names the file and the entry."""


@dataclass(frozen=True, slots=True)
class Access:
    """The connection settings of a kubeconfig context."""

    target: str
    """`host:port`."""
    tls: TlsFiles | Path | None
    """The TLS files: only the CA for token authentication, or None for no TLS."""
    namespace: str
    server_name: str = ""
    """The name expected in the server certificate; defaults to the host."""
    token: Token | None = None

    @property
    def url(self) -> str:
        """The server's URL."""
        return f"{'http' if self.tls is None else 'https'}://{self.target}"


@dataclass(frozen=True, slots=True)
class TokenAccess:
    """The settings for a REST connection with a bearer token."""

    server: str
    """The server's URL."""
    ca: Path
    token: str
    node_settings: Mapping[str, str]
    """The flags of the cluster's node agents."""


def load(
    scratch: Path, path: Path | None = None, context: str = "", *, strict: bool = False
) -> Access:
    """Return the connection settings of a kubeconfig context, by default the current one.

    Without `path`, it merges the files in $KUBECONFIG, or reads ~/.kube/config. Embedded
    certificates are written under `scratch`, readable only by this user; the caller removes it.
    A client certificate takes precedence over a token, as it does in the API server.

    Exec plugins, impersonation, proxies and a path in the server's URL are not supported, and are
    normally errors. For compatibility, they are ignored if the user has a client certificate or the
    server uses plain http. `strict` rejects them in those cases too, and also rejects credentials
    for an http server.

    Raises KubeconfigError.
    """
    paths = [path] if path else _existing_files(default_paths())
    path = paths[0]  # errors name the first file
    tree = _read_merged(paths) if len(paths) > 1 else _read_tree(path)
    context_entry, cluster, user = _resolve_context(path, tree, context)
    server = _parse_server_url(path, context_entry, cluster)
    is_secure = server.scheme == "https"
    has_certificate = any(user.get(key) for key in _CERTIFICATE_KEYS)
    uses_token = is_secure and not has_certificate
    if strict or uses_token:
        _reject_unsupported(path, context_entry, {"cluster": cluster, "user": user})
        if server.path.strip("/"):  # the path may select one of several clusters behind a gateway
            field = f"clusters[{context_entry.get('cluster')}].cluster.server"
            raise KubeconfigError(f"{path}: {field}: a path is not supported")
    has_credentials = has_certificate or user.get("token") or user.get("tokenFile")
    if strict and has_credentials and not is_secure:
        raise KubeconfigError(f"{path}: credentials require an https server")
    tls: TlsFiles | Path | None = None
    token = None
    if is_secure and has_certificate:
        tls = _ensure_tls_files(path, scratch, cluster, user)
    elif uses_token:
        tls = _ensure_file(path, scratch, cluster, "certificate-authority")
        token = _user_token(path, f"users[{context_entry.get('user')}].user", user)
    default_port = 443 if is_secure else 80
    port = server.port or default_port
    host = f"[{server.hostname}]" if ":" in (server.hostname or "") else server.hostname
    return Access(
        target=f"{host}:{port}",
        tls=tls,
        namespace=str(context_entry.get("namespace") or "default"),
        server_name=str(cluster.get("tls-server-name") or ""),
        token=token,
    )


def _reject_unsupported(
    path: Path, context_entry: Mapping[str, Any], entries: Mapping[str, Mapping[str, Any]]
) -> None:
    """Raise KubeconfigError for an unsupported key. `entries` has the "cluster" and the "user"."""
    for kind, entry in entries.items():
        for key in _UNSUPPORTED_KEYS[kind]:
            if entry.get(key):
                raise KubeconfigError(
                    f"{path}: {kind}s[{context_entry.get(kind)}].{kind}.{key}: not supported; "
                    "use a kubeconfig with a CA and a client certificate, token or tokenFile"
                )


def _user_token(path: Path, field: str, user: Mapping[str, Any]) -> Token:
    """Return a user's token. As in client-go, tokenFile takes precedence."""
    key = "tokenFile" if user.get("tokenFile") else "token"
    if not (value := user.get(key)):
        raise KubeconfigError(
            f"{path}: {field}: Required value: client-certificate, token or tokenFile"
        )
    try:
        if key == "tokenFile":
            return Token(path.parent / str(value))
        return Token(str(value))
    except (OSError, ValueError) as error:
        raise KubeconfigError(f"{path}: {field}.{key}: {error}") from None


def load_token(scratch: Path, path: Path, context: str = "") -> TokenAccess:
    """Like `load`, for a kubeconfig whose user has a bearer token."""
    context_entry, cluster, user = _resolve_context(path, _read_tree(path), context)
    server = _parse_server_url(path, context_entry, cluster)
    token = user.get("token")
    if server.scheme != "https":
        raise KubeconfigError(f"{path}: a token requires an https server")
    if not token:
        raise KubeconfigError(
            f"{path}: users[{context_entry.get('user')}].user.token: Required value"
        )
    ca = _ensure_file(path, scratch, cluster, "certificate-authority")
    return TokenAccess(server.geturl().rstrip("/"), ca, str(token), _node_settings(cluster))


def replace_certificate(path: Path, user: str, cert: bytes, key: bytes, ca: bytes = b"") -> None:
    """Replace a user's certificate and key (PEM) atomically, and keep all other entries.

    `ca` replaces the embedded CAs of the clusters in this user's contexts. Raises KubeconfigError,
    OSError.
    """
    tree = _read_tree(path)
    entry = _find_entry(path, tree, "user", user)
    assert isinstance(entry, dict)
    for name, pem in (("client-certificate", cert), ("client-key", key)):
        entry.pop(name, None)
        entry[f"{name}-data"] = base64.b64encode(pem).decode()
    contexts = [item.get("context") or {} for item in tree.get("contexts") or ()]
    clusters_to_update = []
    if ca:
        clusters_to_update = [
            context.get("cluster") for context in contexts if context.get("user") == user
        ]
    for item in tree.get("clusters") or ():
        cluster = item.get("cluster") or {}
        if item.get("name") in clusters_to_update and "certificate-authority-data" in cluster:
            cluster["certificate-authority-data"] = base64.b64encode(ca).decode()
    replace_file(path.resolve(), yaml_values.dump(tree).encode())


def cluster_and_user(path: Path) -> tuple[Mapping[str, Any], ...]:
    """Return the cluster entry and the user entry of the current context.

    The user entry is empty if the context names no user. Raises KubeconfigError.
    """
    _, cluster, user = _resolve_context(path, _read_tree(path), context="", needs_user=False)
    return cluster, user


def content(path: Path, entry: Mapping[str, Any], key: str) -> bytes:
    """Return the bytes of a setting such as `client-key`; empty if the entry does not have it.

    They come from `client-key-data`, or else from the file that `client-key` names. Raises
    KubeconfigError.
    """
    try:
        if inline := entry.get(f"{key}-data"):
            return base64.b64decode(str(inline), validate=True)
        return (path.parent / str(entry[key])).read_bytes() if entry.get(key) else b""
    except binascii.Error:
        raise KubeconfigError(f"{path}: {key}-data: not base64") from None
    except OSError as error:
        raise KubeconfigError(f"{path}: {key}: {entry[key]}: {error.strerror}") from None


def node_settings(path: Path) -> Mapping[str, str]:
    """Return the flags that a kubeconfig has for node agents. Raises KubeconfigError."""
    _, cluster, _ = _resolve_context(path, _read_tree(path), context="")
    return _node_settings(cluster)


def _node_settings(cluster: Mapping[str, Any]) -> Mapping[str, str]:
    for item in cluster.get("extensions") or ():
        if item.get("name") == NODE_SETTINGS:
            return {str(key): str(value) for key, value in item["extension"].items()}
    return {}


def _read_tree(path: Path) -> Mapping[str, Any]:
    try:
        tree = yaml_text.read(path, strict=False)
    except ValueError as error:
        raise KubeconfigError(f"{path}: {error}") from None
    if not isinstance(tree, Mapping):
        raise KubeconfigError(f"{path}: expected an object")
    return tree


def _read_merged(paths: Sequence[Path]) -> Mapping[str, Any]:
    """Merge kubeconfigs as kubectl does: the first value wins.

    File names become absolute, because each is relative to its own kubeconfig.
    """
    merged: dict[str, Any] = {"clusters": [], "users": [], "contexts": []}
    for path in paths:
        tree = _read_tree(path)
        merged["current-context"] = merged.get("current-context") or tree.get("current-context")
        for kind in ("cluster", "user", "context"):
            for item in tree.get(f"{kind}s") or ():
                entry = item.get(kind) if isinstance(item, Mapping) else None
                if isinstance(entry, dict):
                    for key in _FILE_NAME_KEYS:
                        if entry.get(key):
                            entry[key] = path.parent.absolute() / str(entry[key])
                # Duplicate names stay in the list; `_find_entry` takes the first.
                merged[f"{kind}s"].append(item)
    return merged


def _resolve_context(
    path: Path, tree: Mapping[str, Any], context: str, *, needs_user: bool = True
) -> tuple[Mapping[str, Any], ...]:
    """Return a context, its cluster and its user."""
    context_name = context or str(tree.get("current-context") or "")
    if not context_name:
        raise KubeconfigError(f"{path}: current-context: Required value")
    context_entry = _find_entry(path, tree, "context", context_name)
    cluster = _find_entry(path, tree, "cluster", str(context_entry.get("cluster") or ""))
    user_name = str(context_entry.get("user") or "")
    user = _find_entry(path, tree, "user", user_name) if user_name or needs_user else {}
    return context_entry, cluster, user


def _parse_server_url(
    path: Path, context_entry: Mapping[str, Any], cluster: Mapping[str, Any]
) -> SplitResult:
    with suppress(ValueError):  # a malformed IPv6 address or port
        server = urlsplit(str(cluster.get("server") or ""))
        if server.scheme in ("http", "https") and server.hostname and server.port != 0:
            return server
    raise KubeconfigError(
        f"{path}: clusters[{context_entry.get('cluster')}].cluster.server: not a URL"
    )


def default_paths() -> list[Path]:
    """Return the files that kubectl reads: those in $KUBECONFIG, else ~/.kube/config."""
    env_paths = os.environ.get(VARIABLE, "").split(os.pathsep)
    unique_paths = [Path(name) for name in dict.fromkeys(env_paths) if name]
    return unique_paths or [Path.home() / DEFAULT_PATH]


def _existing_files(paths: list[Path]) -> list[Path]:
    """Skip missing and empty files. If none remains, keep the first, whose error is reported."""
    non_empty = [path for path in paths if os.path.exists(path) and path.stat().st_size]
    return non_empty or paths[:1]


def _find_entry(path: Path, tree: Mapping[str, Any], kind: str, name: str) -> Mapping[str, Any]:
    for item in tree.get(f"{kind}s") or ():
        if isinstance(item, Mapping) and item.get("name") == name:
            entry = item.get(kind)
            return entry if isinstance(entry, Mapping) else {}
    raise KubeconfigError(f'{path}: {kind}s: Not found: "{name}"')


def _ensure_tls_files(
    path: Path, scratch: Path, cluster: Mapping[str, Any], user: Mapping[str, Any]
) -> TlsFiles:
    return TlsFiles(
        ca=_ensure_file(path, scratch, cluster, "certificate-authority"),
        cert=_ensure_file(path, scratch, user, "client-certificate"),
        key=_ensure_file(path, scratch, user, "client-key"),
    )


def _ensure_file(path: Path, scratch: Path, entry: Mapping[str, Any], key: str) -> Path:
    """Return the file that an entry references, or write its inline data to a scratch file."""
    if entry.get(f"{key}-data"):
        scratch_file = scratch / key
        data = content(path, entry, key)
        scratch_file.touch(mode=0o600)
        scratch_file.write_bytes(data)
        return scratch_file
    file_name = entry.get(key)
    if not file_name:
        raise KubeconfigError(f"{path}: {key}: Required value")
    return path.parent / str(file_name)
