"""Reads the server address and the credentials from a kubeconfig file.

A "tree" is a whole parsed kubeconfig. Its lists hold named items, such as
`{"name": "admin", "user": {...}}`. An "entry" is the inner mapping of such an item: one cluster,
user or context. The helpers take the kubeconfig's `path` for their error messages, and to resolve
relative file names.

A reader acts as the identity that kubectl would have with the same file, or it refuses the file.

Source: https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/.
"""

import base64
import binascii
import os
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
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

_CERTIFICATE_KEYS = (
    "client-certificate",
    "client-certificate-data",
    "client-key",
    "client-key-data",
)
_TOKEN_KEYS = ("token", "tokenFile")
_UNSUPPORTED_KEYS = (
    "as",
    "as-uid",
    "as-groups",
    "as-user-extra",
    "exec",
    "auth-provider",
    "proxy-url",
)
"""The keys of a user or a cluster that no reader honours."""
_WEBHOOK_KEYS = ("username", "password", "insecure-skip-tls-verify")
"""The keys that only the API server's clients for webhooks honour."""
_EXCLUSIVE_KEYS = (
    ("certificate-authority", "certificate-authority-data"),
    ("client-certificate", "client-certificate-data"),
    ("client-key", "client-key-data"),
    ("token", "username"),
    _TOKEN_KEYS,
)
"""kubectl refuses these pairs, except the last, where its choice depends on its version."""
_FILE_NAME_KEYS = ("certificate-authority", "client-certificate", "client-key", "tokenFile")


class KubeconfigError(ValueError):
    """A kubeconfig is invalid or unsupported; the message names the file and the entry."""


@dataclass(frozen=True, slots=True)
class Access:
    """The connection settings of a kubeconfig context."""

    target: str
    """`host:port`."""
    tls: TlsFiles | Path | None
    """The TLS files: only the CA without a client certificate, or None for no TLS."""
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


@dataclass(frozen=True, slots=True)
class _Context:
    """The entries that a context selects."""

    path: Path
    cluster_name: str
    cluster: Mapping[str, Any]
    user_name: str
    user: Mapping[str, Any]
    namespace: str

    def has(self, key: str) -> bool:
        """Return whether the cluster or the user sets a key."""
        return bool(self.cluster.get(key) or self.user.get(key))

    def error(self, key: str, problem: str) -> KubeconfigError:
        """Return an error about a key of the cluster, or else of the user."""
        if key == "server" or self.cluster.get(key):
            field = f"clusters[{self.cluster_name}].cluster.{key}"
        else:
            field = f"users[{self.user_name}].user.{key}"
        return KubeconfigError(f"{self.path}: {field}: {problem}")


def load(scratch: Path, path: Path | None = None, context: str = "") -> Access:
    """Return the connection settings of a kubeconfig context, by default the current one.

    Without `path`, it merges the files in $KUBECONFIG, or reads ~/.kube/config. Embedded
    certificates are written under `scratch`, readable only by this user; the caller removes it.
    Like kubectl, a client sends both a client certificate and a token, if the user has both.

    Raises KubeconfigError, also for impersonation, an exec plugin or a proxy.
    """
    selected = _select(path, context)
    _reject_unsupported(selected, also=_WEBHOOK_KEYS)
    server = _parse_server_url(selected)
    if server.path.strip("/"):  # the path may select one of several clusters behind a gateway
        raise selected.error("server", "a path is not supported")
    if server.username is not None:
        raise selected.error("server", "a login in the URL is not supported")
    has_certificate = any(map(selected.has, _CERTIFICATE_KEYS))
    has_token = any(map(selected.has, _TOKEN_KEYS))
    if server.scheme == "http" and (has_certificate or has_token):
        raise KubeconfigError(f"{selected.path}: credentials require an https server")
    if server.scheme == "https" and not (has_certificate or has_token):
        raise KubeconfigError(
            f"{selected.path}: users[{selected.user_name}].user:"
            " Required value: client-certificate, token or tokenFile"
        )
    access = _anonymous_access(selected, scratch)
    if has_certificate:
        access = replace(access, tls=_ensure_tls_files(selected, scratch))
    if has_token:
        access = replace(access, token=_user_token(selected))
    return access


def load_server(scratch: Path, path: Path | None = None, context: str = "") -> Access:
    """Like `load`, without the user's credentials. The result only tells which cluster is meant."""
    return _anonymous_access(_select(path, context), scratch)


def _select(path: Path | None, context: str) -> _Context:
    paths = [path] if path else _existing_files(default_paths())
    tree = _read_merged(paths) if len(paths) > 1 else _read_tree(paths[0])
    return _resolve_context(paths[0], tree, context)  # errors name the first file


def _anonymous_access(selected: _Context, scratch: Path) -> Access:
    server = _parse_server_url(selected)
    is_secure = server.scheme == "https"
    ca = None
    if is_secure:
        ca = _ensure_file(selected.path, scratch, selected.cluster, "certificate-authority")
    default_port = 443 if is_secure else 80
    port = server.port or default_port
    host = f"[{server.hostname}]" if ":" in (server.hostname or "") else server.hostname
    return Access(
        target=f"{host}:{port}",
        tls=ca,
        namespace=selected.namespace,
        server_name=str(selected.cluster.get("tls-server-name") or ""),
    )


def _reject_unsupported(selected: _Context, also: Collection[str]) -> None:
    """Raise KubeconfigError for a key that would be ignored. `also` has the caller's own."""
    for key in (*_UNSUPPORTED_KEYS, *also):
        if selected.has(key):
            raise selected.error(key, "not supported; use a kubeconfig without it")
    for key, other_key in _EXCLUSIVE_KEYS:
        if selected.has(key) and selected.has(other_key):
            raise selected.error(key, f"may not be combined with {other_key}")


def _user_token(selected: _Context) -> Token:
    key = "tokenFile" if selected.has("tokenFile") else "token"
    value = str(selected.user.get(key))
    try:
        return Token(selected.path.parent / value if key == "tokenFile" else value)
    except (OSError, ValueError) as error:
        raise selected.error(key, str(error)) from None


def load_token(scratch: Path, path: Path, context: str = "") -> TokenAccess:
    """Like `load`, for a kubeconfig whose user has only a `token`."""
    selected = _select(path, context)
    server = _parse_server_url(selected)
    if server.scheme != "https":
        raise KubeconfigError(f"{path}: a token requires an https server")
    if not selected.has("token"):
        raise selected.error("token", "Required value")
    _reject_unsupported(selected, also=(*_WEBHOOK_KEYS, *_CERTIFICATE_KEYS, "tls-server-name"))
    return TokenAccess(
        server=server.geturl().rstrip("/"),
        ca=_ensure_file(path, scratch, selected.cluster, "certificate-authority"),
        token=str(selected.user["token"]),
        node_settings=_node_settings(selected.cluster),
    )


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


def webhook_entries(path: Path) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
    """Return the cluster entry and the user entry of a webhook's kubeconfig.

    The user entry is empty if the current context names no user. Raises KubeconfigError.
    """
    selected = _resolve_context(path, _read_tree(path), context="", needs_user=False)
    _reject_unsupported(selected, also=("tls-server-name",))
    return selected.cluster, selected.user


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
    return _node_settings(_select(path, context="").cluster)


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
    for section in ("clusters", "users", "contexts"):
        _check_section(path, section, tree.get(section) or [])
    return tree


def _check_section(path: Path, section: str, items: object) -> None:
    """Raise KubeconfigError unless the items are objects with different names, as kubectl does."""
    if not (isinstance(items, list) and all(isinstance(item, Mapping) for item in items)):
        raise KubeconfigError(f"{path}: {section}: expected a list of objects")
    for name, count in Counter(str(item.get("name")) for item in items).items():
        if count > 1:
            raise KubeconfigError(f'{path}: {section}: Duplicate value: "{name}"')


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
                entry = item.get(kind)
                if isinstance(entry, dict):
                    for key in _FILE_NAME_KEYS:
                        if entry.get(key):
                            entry[key] = path.parent.absolute() / str(entry[key])
                # Duplicate names stay in the list; `_find_entry` takes the first.
                merged[f"{kind}s"].append(item)
    return merged


def _resolve_context(
    path: Path, tree: Mapping[str, Any], context: str, *, needs_user: bool = True
) -> _Context:
    context_name = context or str(tree.get("current-context") or "")
    if not context_name:
        raise KubeconfigError(f"{path}: current-context: Required value")
    context_entry = _find_entry(path, tree, "context", context_name)
    cluster_name = str(context_entry.get("cluster") or "")
    user_name = str(context_entry.get("user") or "")
    return _Context(
        path=path,
        cluster_name=cluster_name,
        cluster=_find_entry(path, tree, "cluster", cluster_name),
        user_name=user_name,
        user=_find_entry(path, tree, "user", user_name) if user_name or needs_user else {},
        namespace=str(context_entry.get("namespace") or "default"),
    )


def _parse_server_url(selected: _Context) -> SplitResult:
    with suppress(ValueError):  # a malformed IPv6 address or port
        server = urlsplit(str(selected.cluster.get("server") or ""))
        if server.scheme in ("http", "https") and server.hostname and server.port != 0:
            return server
    raise selected.error("server", "not a URL")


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
        if item.get("name") == name:
            entry = item.get(kind)
            return entry if isinstance(entry, Mapping) else {}
    raise KubeconfigError(f'{path}: {kind}s: Not found: "{name}"')


def _ensure_tls_files(selected: _Context, scratch: Path) -> TlsFiles:
    path = selected.path
    return TlsFiles(
        ca=_ensure_file(path, scratch, selected.cluster, "certificate-authority"),
        cert=_ensure_file(path, scratch, selected.user, "client-certificate"),
        key=_ensure_file(path, scratch, selected.user, "client-key"),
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
