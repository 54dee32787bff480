"""Strategies for v1 ConfigMap and Secret.

Source: Kubernetes pkg/apis/core/validation/validation.go.
"""

import base64
import binascii
import json
from collections.abc import Iterable

from pybernetes.machinery import names, well_known
from pybernetes.machinery.resource import Json

from .. import columns as cols
from .. import trees
from ..resource import Strategy, selectable
from ..rules import checks
from ..rules.checks import Causes

BYTES_MAX = 1024 * 1024
"""Limit on the total size of an object's values, as in Kubernetes."""

_IMMUTABLE_DETAIL = "field is immutable when `immutable` is set"
_SSH_AUTH_TYPE = "kubernetes.io/ssh-auth"
_REQUIRED_KEYS_BY_TYPE: dict[str, tuple[str, ...]] = {
    well_known.TLS_SECRET: ("tls.crt", "tls.key"),
    "kubernetes.io/dockerconfigjson": (".dockerconfigjson",),
    "kubernetes.io/dockercfg": (".dockercfg",),
    _SSH_AUTH_TYPE: ("ssh-privatekey",),
}
_JSON_KEYS_BY_TYPE = {
    type_: _REQUIRED_KEYS_BY_TYPE[type_]
    for type_ in ("kubernetes.io/dockercfg", "kubernetes.io/dockerconfigjson")
}
"""For each type of Secret, the keys whose values must be JSON."""
_BASIC_AUTH_KEYS = ("username", "password")


class ConfigMaps(Strategy):
    """v1 ConfigMap."""

    skips_schema_validation = True
    update_errors_first = True
    columns = (
        cols.NAME,
        cols.computed(
            "Data",
            lambda obj: len(trees.dict_at(obj, "data")) + len(trees.dict_at(obj, "binaryData")),
            "Number of keys.",
            type="string",
        ),
        cols.AGE,
    )

    def validate(self, obj: Json) -> Causes:
        """Require valid, unique keys and a total size within the limit."""
        data = trees.dict_at(obj, "data")
        binary = trees.dict_at(obj, "binaryData")
        yield from _validate_keys("data", data)
        yield from _validate_keys("binaryData", binary)
        for key in sorted(data.keys() & binary.keys()):
            yield checks.invalid(f"data[{key}]", key, "duplicate of key present in binaryData")
        size = len("".join(data.values()).encode()) + sum(map(_decoded_length, binary.values()))
        if size > BYTES_MAX:
            yield checks.too_long(checks.WHOLE, BYTES_MAX)

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """Forbid changing the data or the `immutable` flag of an immutable ConfigMap."""
        yield from _validate_immutable(new, old, ("data", "binaryData"))


class Secrets(Strategy):
    """v1 Secret."""

    skips_schema_validation = True
    update_errors_first = True
    field_paths = selectable("type")
    columns = (
        cols.NAME,
        cols.at("Type", "type"),
        cols.computed(
            "Data",
            lambda obj: len(trees.dict_at(obj, "data")),
            "Number of keys.",
            type="string",
        ),
        cols.AGE,
    )

    def default(self, obj: Json) -> None:
        """Move stringData into data, and default the type to Opaque."""
        if not obj.get("type"):
            obj["type"] = "Opaque"
        string_data = obj.pop("stringData", None)
        if string_data:
            data = trees.ensure(obj, "data")
            for key, value in string_data.items():
                data[key] = base64.b64encode(value.encode()).decode()

    def validate(self, obj: Json) -> Causes:
        """Require valid keys, a size within the limit, and the keys that the type needs."""
        data = trees.dict_at(obj, "data")
        yield from _validate_keys("data", data)
        if sum(_decoded_length(value) for value in data.values()) > BYTES_MAX:
            yield checks.too_long("data", BYTES_MAX)
        type_ = trees.text_at(obj, "type")
        for key in _REQUIRED_KEYS_BY_TYPE.get(type_, ()):
            if key not in data or (type_ == _SSH_AUTH_TYPE and not data[key]):
                yield checks.required(f"data[{key}]")
        if type_ == "kubernetes.io/basic-auth" and not set(_BASIC_AUTH_KEYS) & set(data):
            for key in _BASIC_AUTH_KEYS:
                yield checks.required(f"data[{key}]")
        for key in _JSON_KEYS_BY_TYPE.get(type_, ()):
            if key in data:
                yield from _validate_json(f"data[{key}]", data[key])
        if type_ == well_known.SERVICE_ACCOUNT_SECRET:
            annotation = well_known.SERVICE_ACCOUNT_NAME
            if not trees.annotations_of(obj).get(annotation):
                yield checks.required(f"metadata.annotations[{annotation}]")

    def validate_update(self, new: Json, old: Json, *, subresource: str = "") -> Causes:
        """The type is immutable, and so is the data of an immutable Secret."""
        yield from checks.immutable("type", new.get("type"), old.get("type"))
        yield from _validate_immutable(new, old, ("data",))


def _validate_keys(field: str, data: Iterable[str]) -> Causes:
    for key in data:
        for message in names.config_key_errors(key):
            yield checks.invalid(f"{field}[{key}]", key, message)


def _validate_immutable(new: Json, old: Json, keys: tuple[str, ...]) -> Causes:
    if not old.get("immutable"):
        return
    if not new.get("immutable"):
        yield checks.forbidden("immutable", _IMMUTABLE_DETAIL)
    for key in keys:
        if (new.get(key) or {}) != (old.get(key) or {}):
            yield checks.forbidden(key, _IMMUTABLE_DETAIL)


def _validate_json(field: str, encoded: str) -> Causes:
    try:
        json.loads(base64.b64decode(encoded))
    except (ValueError, binascii.Error) as error:
        yield checks.invalid(field, "<secret contents redacted>", str(error))


def _decoded_length(encoded: str) -> int:
    """Return the number of bytes that a base64 text stands for, without decoding it."""
    # Four characters encode three bytes, and each "=" of padding means one byte less.
    return len(encoded) * 3 // 4 - encoded[-2:].count("=")
