"""Parses an EncryptionConfiguration: which resources are encrypted at rest, and how. Pure.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/apis/apiserver/{types_encryption.go,
validation/validation_encryption.go}.
"""

import base64
import binascii
from collections.abc import Iterator, Sequence
from typing import Any, Final
from urllib.parse import urlsplit

from pybernetes.machinery import durations
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from . import trees
from .rules import checks

GROUP: Final = "apiserver.config.k8s.io"
KIND: Final = "EncryptionConfiguration"
VERSIONS: Final = ("v1",)
_KEYS_FIELDS: Final = {"keys": [{"name": str, "secret": str}]}
_KMS_FIELDS: Final = {
    "apiVersion": str,
    "name": str,
    "cachesize": int,
    "endpoint": str,
    "timeout": str,
}
FIELDS: Final = {
    "resources": [
        {
            "resources": [str],
            "providers": [
                {
                    "aesgcm": _KEYS_FIELDS,
                    "aescbc": _KEYS_FIELDS,
                    "secretbox": _KEYS_FIELDS,
                    "identity": {},
                    "kms": _KMS_FIELDS,
                }
            ],
        }
    ]
}
"""The structure of the configuration file: every field, with its type."""

KEY_BYTES: Final = {"aesgcm": (16, 24, 32), "aescbc": (16, 24, 32), "secretbox": (32,)}
"""The key sizes that each provider accepts."""
KMS_TIMEOUT_S: Final = 3.0
_WITHOUT_REST_API: Final = ("apiserveripinfo", "serviceipallocations", "servicenodeportallocations")


@dataclass(frozen=True, slots=True)
class Provider:
    """An encryption provider with a single key."""

    kind: str
    """aesgcm, aescbc, secretbox, identity or kms."""
    name: str = ""
    """The name of the key, or of the KMS plugin."""
    secret: bytes = b""
    endpoint: str = ""
    timeout_s: float = KMS_TIMEOUT_S


@dataclass(frozen=True, slots=True)
class Encrypted:
    """Resources and their providers: the first one encrypts, and all can decrypt."""

    resources: Sequence[str]
    """Resource patterns, such as `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`."""
    providers: Sequence[Provider]

    def cover(self, group: str, plural: str) -> bool:
        """Return whether this entry matches a resource."""
        qualified = f"{plural}.{group}" if group else plural
        return any(pattern in (qualified, f"*.{group}", "*.*") for pattern in self.resources)


def read(tree: Json) -> list[Encrypted]:
    """Parse a configuration that has passed `check`."""
    entries = []
    for entry in tree["resources"]:
        providers: list[Provider] = []
        for provider_config in entry["providers"]:
            providers.extend(_parse_providers(provider_config))
        entries.append(Encrypted(entry["resources"], providers))
    return entries


def check(tree: Json) -> Iterator[Cause]:
    """Validate an EncryptionConfiguration."""
    if not trees.list_at(tree, "resources"):
        yield checks.required("resources", "at least one resources is required")
    seen_kms_names: set[str] = set()
    for path, entry in trees.indexed(tree, "resources"):
        resources = trees.list_at(entry, "resources")
        field = f"{path}.resources"
        if not resources:
            yield checks.required(field, f"at least one {field} is required")
        yield from _forbid_overlap(field, resources)
        for index, name in enumerate(resources):
            if detail := _resource_name_error(name):
                yield checks.invalid(f"{field}[{index}]", name, detail)
        if not trees.list_at(entry, "providers"):
            field = f"{path}.providers"
            yield checks.required(field, f"at least one {field} is required")
        for item_path, provider in trees.indexed(entry, "providers", f"{path}."):
            yield from _validate_provider(item_path, provider, seen_kms_names)


def _parse_providers(provider_config: Json) -> Iterator[Provider]:
    """Parse one item of `providers`, into one Provider for each of its keys."""
    [(kind, settings)] = provider_config.items()
    if kind == "identity":
        yield Provider(kind)
    elif kind == "kms":
        timeout = settings.get("timeout")
        yield Provider(
            kind,
            settings["name"],
            endpoint=settings["endpoint"],
            timeout_s=durations.parse(timeout) / 1e9 if timeout else KMS_TIMEOUT_S,
        )
    else:
        for key in settings["keys"]:
            yield Provider(kind, key["name"], base64.b64decode(key["secret"]))


def _forbid_overlap(path: str, resources: Sequence[str]) -> Iterator[Cause]:
    """Reject duplicates, and a wildcard that covers another entry, as `*.` covers `secrets`."""
    if len(set(resources)) < len(resources):
        detail = "the same resource cannot be specified multiple times"
        yield checks.invalid(path, resources, detail)
    patterns = [pattern.partition(".") for pattern in dict.fromkeys(resources)]
    groups = [group for _, _, group in patterns]
    wildcard_groups = [group for plural, _, group in patterns if plural == "*"]
    masks_others = any(group == "*" or groups.count(group) > 1 for group in wildcard_groups)
    if len(patterns) > 1 and masks_others:
        detail = (
            "using overlapping resources such as 'secrets' and '*.' in the same resource list is "
            "not allowed as they will be masked"
        )
        yield checks.invalid(path, resources, detail)


def _resource_name_error(name: str) -> str:
    """Return the error for an invalid resource name, or ""."""
    plural, _, group = name.partition(".")
    if name != name.lower():
        return "resource name should not contain capital letters"
    if name == "*":
        return (
            "use '*.' to encrypt all the resources from core API group or *.* to encrypt all "
            "resources"
        )
    if name in _WITHOUT_REST_API:
        return "resources which do not have REST API/s cannot be encrypted"
    if group == "events.k8s.io":
        return (
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use "
            "'events' instead in the config file"
        )
    if group == "extensions":
        return "'extensions' group has been removed and cannot be used for encryption"
    if group == "*" and plural != "*":
        return "encrypting the same resource across groups is not supported"
    return ""


def _validate_provider(path: str, provider: Json, seen_kms_names: set[str]) -> Iterator[Cause]:
    provider_kinds = [kind for kind, settings in provider.items() if settings is not None]
    if len(provider_kinds) != 1:
        if provider_kinds:
            detail = (
                "more than one provider specified in a single element, should split into different "
                "list elements"
            )
        else:
            detail = (
                "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, "
                "Secretbox, Identity"
            )
        yield checks.invalid(path, sorted(provider_kinds), detail)
        return
    [kind] = provider_kinds
    if kind == "kms":
        yield from _validate_kms(f"{path}.kms", provider[kind], seen_kms_names)
    elif kind != "identity":
        field = f"{path}.{kind}.keys"
        if not trees.list_at(provider[kind], "keys"):
            yield checks.required(field, "at least one keys is required")
        for item_path, key in trees.indexed(provider[kind], "keys", f"{path}.{kind}."):
            yield from _validate_key(item_path, key, KEY_BYTES[kind])


def _validate_key(path: str, key: Json, sizes: Sequence[int]) -> Iterator[Cause]:
    if not trees.text_at(key, "name"):
        yield checks.required(f"{path}.name", "name is a mandatory field for a key")
    field = f"{path}.secret"
    if not trees.text_at(key, "secret"):
        yield checks.required(field, "secret is a mandatory field for a key")
        return
    try:
        size = len(base64.b64decode(key["secret"], validate=True))
    except binascii.Error:
        yield checks.invalid(field, "REDACTED", "secrets must be base64 encoded")
        return
    if size not in sizes:
        sizes_text = " ".join(map(str, sizes))
        detail = f"secret is not of the expected length, got {size}, expected one of [{sizes_text}]"
        yield checks.invalid(field, "REDACTED", detail)


def _validate_kms(path: str, kms: Json, seen_names: set[str]) -> Iterator[Cause]:
    """Validate a KMS provider, and add its name to `seen_names`."""
    name = trees.text_at(kms, "name")
    endpoint = trees.text_at(kms, "endpoint")
    version: Any = kms.get("apiVersion") or "v1"
    if not name:
        yield checks.required(f"{path}.name", "name is a mandatory field for a provider")
    elif ":" in name:
        detail = f"invalid KMS provider name {name}, must not contain ':'"
        yield checks.invalid(f"{path}.name", name, detail)
    elif name in seen_names:
        detail = f"duplicate KMS provider name {name}, names must be unique"
        yield checks.invalid(f"{path}.name", name, detail)
    seen_names.add(name)
    if timeout := kms.get("timeout"):
        try:
            is_positive = durations.parse(timeout) > 0
        except ValueError:
            is_positive = False
        if not is_positive:
            yield checks.invalid(f"{path}.timeout", timeout, "timeout should be a positive value")
    if not endpoint:
        yield checks.invalid(f"{path}.endpoint", "", "endpoint is a mandatory field for a kms")
    elif (scheme := urlsplit(endpoint).scheme) != "unix":
        detail = f'unsupported scheme "{scheme}" for KMS provider, only unix is supported'
        yield checks.invalid(f"{path}.endpoint", endpoint, detail)
    if version != "v2":  # Differs: KMS v1, off by default in Kubernetes, is unsupported
        detail = f"unsupported apiVersion {version} for KMS provider, only v2 is supported"
        yield checks.invalid(f"{path}.apiVersion", version, detail)
    elif kms.get("cachesize") is not None:
        detail = "cachesize is not supported in v2"
        yield checks.invalid(f"{path}.cachesize", kms["cachesize"], detail)
