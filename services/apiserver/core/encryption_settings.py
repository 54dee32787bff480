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
_KEYS: Final = {"keys": [{"name": str, "secret": str}]}
_KMS: Final = {"apiVersion": str, "name": str, "cachesize": int, "endpoint": str, "timeout": str}
FIELDS: Final = {
    "resources": [
        {
            "resources": [str],
            "providers": [
                {"aesgcm": _KEYS, "aescbc": _KEYS, "secretbox": _KEYS, "identity": {}, "kms": _KMS}
            ],
        }
    ]
}

KEY_BYTES: Final = {"aesgcm": (16, 24, 32), "aescbc": (16, 24, 32), "secretbox": (32,)}
KMS_TIMEOUT_S: Final = 3.0
_UNSERVED: Final = ("apiserveripinfo", "serviceipallocations", "servicenodeportallocations")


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
        return any(each in (qualified, f"*.{group}", "*.*") for each in self.resources)


def read(tree: Json) -> list[Encrypted]:
    """Parse a configuration that has passed `check`."""
    return [
        Encrypted(
            each["resources"],
            [p for provider_config in each["providers"] for p in _providers(provider_config)],
        )
        for each in tree["resources"]
    ]


def check(tree: Json) -> Iterator[Cause]:
    """Validate an EncryptionConfiguration."""
    if not trees.items(tree, "resources"):
        yield checks.required("resources", "at least one resources is required")
    names: set[str] = set()
    for path, each in trees.indexed(tree, "resources"):
        resources = trees.items(each, "resources")
        at = f"{path}.resources"
        if not resources:
            yield checks.required(at, f"at least one {at} is required")
        yield from _overlap_causes(at, resources)
        for index, name in enumerate(resources):
            if detail := _resource_name_error(name):
                yield checks.invalid(f"{at}[{index}]", name, detail)
        if not trees.items(each, "providers"):
            at = f"{path}.providers"
            yield checks.required(at, f"at least one {at} is required")
        for item_path, provider in trees.indexed(each, "providers", f"{path}."):
            yield from _provider_causes(item_path, provider, names)


def _providers(provider_config: Json) -> Iterator[Provider]:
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


def _overlap_causes(path: str, resources: Sequence[str]) -> Iterator[Cause]:
    if len(set(resources)) < len(resources):
        detail = "the same resource cannot be specified multiple times"
        yield checks.invalid(path, resources, detail)
    pairs = [each.partition(".") for each in dict.fromkeys(resources)]
    groups = [group for _, _, group in pairs]
    if len(pairs) > 1 and any(
        plural == "*" and (group == "*" or groups.count(group) > 1) for plural, _, group in pairs
    ):
        detail = (
            "using overlapping resources such as 'secrets' and '*.' in the same resource list is "
            "not allowed as they will be masked"
        )
        yield checks.invalid(path, resources, detail)


def _resource_name_error(name: str) -> str:
    """Return the error for an invalid resource name, or ""."""
    plural, _, group = name.partition(".")
    for is_wrong, detail in (
        (name != name.lower(), "resource name should not contain capital letters"),
        (
            name == "*",
            "use '*.' to encrypt all the resources from core API group or *.* to encrypt all "
            "resources",
        ),
        (name in _UNSERVED, "resources which do not have REST API/s cannot be encrypted"),
        (
            group == "events.k8s.io",
            "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use "
            "'events' instead in the config file",
        ),
        (
            group == "extensions",
            "'extensions' group has been removed and cannot be used for encryption",
        ),
        (
            group == "*" and plural != "*",
            "encrypting the same resource across groups is not supported",
        ),
    ):
        if is_wrong:
            return detail
    return ""


def _provider_causes(path: str, provider: Json, names: set[str]) -> Iterator[Cause]:
    provider_kinds = [kind for kind, settings in provider.items() if settings is not None]
    if len(provider_kinds) != 1:
        detail = (
            "more than one provider specified in a single element, should split into different "
            "list elements"
            if provider_kinds
            else "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, "
            "Secretbox, Identity"
        )
        yield checks.invalid(path, sorted(provider_kinds), detail)
        return
    [kind] = provider_kinds
    if kind == "kms":
        yield from _kms_causes(f"{path}.kms", provider[kind], names)
    elif kind != "identity":
        at = f"{path}.{kind}.keys"
        if not trees.items(provider[kind], "keys"):
            yield checks.required(at, "at least one keys is required")
        for item_path, key in trees.indexed(provider[kind], "keys", f"{path}.{kind}."):
            yield from _key_causes(item_path, key, KEY_BYTES[kind])


def _key_causes(path: str, key: Json, sizes: Sequence[int]) -> Iterator[Cause]:
    if not trees.text(key, "name"):
        yield checks.required(f"{path}.name", "name is a mandatory field for a key")
    at = f"{path}.secret"
    if not trees.text(key, "secret"):
        yield checks.required(at, "secret is a mandatory field for a key")
        return
    try:
        size = len(base64.b64decode(key["secret"], validate=True))
    except binascii.Error:
        yield checks.invalid(at, "REDACTED", "secrets must be base64 encoded")
        return
    if size not in sizes:
        sizes_text = " ".join(map(str, sizes))
        detail = f"secret is not of the expected length, got {size}, expected one of [{sizes_text}]"
        yield checks.invalid(at, "REDACTED", detail)


def _kms_causes(path: str, kms: Json, names: set[str]) -> Iterator[Cause]:
    name = trees.text(kms, "name")
    endpoint = trees.text(kms, "endpoint")
    version: Any = kms.get("apiVersion") or "v1"
    if not name:
        yield checks.required(f"{path}.name", "name is a mandatory field for a provider")
    elif ":" in name:
        detail = f"invalid KMS provider name {name}, must not contain ':'"
        yield checks.invalid(f"{path}.name", name, detail)
    elif name in names:
        detail = f"duplicate KMS provider name {name}, names must be unique"
        yield checks.invalid(f"{path}.name", name, detail)
    names.add(name)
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
