"""Converts custom resources between the versions of their CRD.

A stored object is first pruned and defaulted by the current schema of its own version, then pruned
to the target version. Most CRDs only change apiVersion.

Conversion is synchronous, so it cannot call a conversion webhook. `Versions.converted` raises
`Unconverted` instead. The caller awaits its `fetch`, which puts the webhook's response into a
cache, and then converts again.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/
customresource_handler.go (crdConversionRESTOptionsGetter).
"""

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol

import orjson

from pybernetes.machinery.errors import StorageReadError
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json

from .. import trees
from ..missing_input import MissingInput
from ..watching.unreadable import INVALID_VERSION

if TYPE_CHECKING:
    from .schema import Structural

RESPONSES_MAX: Final = 500
"""Size of the webhook response cache; larger than the number of concurrent writes."""
RESPONSES_BYTES_MAX: Final = 64 << 20

_ANYTHING: Final[Json] = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
_SORT_KEYS: Final = orjson.OPT_SORT_KEYS


class WebhookConverter(Protocol):
    """The client for conversion webhooks.

    This module only calls `convert`. The properties are for the code that catches `Unconverted`.
    """

    @property
    def tasks(self) -> Any:
        """The task group for conversions on behalf of callers that cannot await."""
        ...

    @property
    def in_flight(self) -> Any:
        """The conversions in flight."""
        ...

    @property
    def report(self) -> Any:
        """Records stored objects that could not be converted."""
        ...

    async def convert(self, missing: Sequence[Unconverted], *, is_list: bool = False) -> None:
        """Have the webhook convert objects of one CRD to one version, and cache the results."""
        ...


class Unconverted(MissingInput):
    """An object needs webhook conversion: call `fetch`, then retry."""

    def __init__(
        self, versions: Versions, obj: Json, target_version: str, converter: WebhookConverter
    ) -> None:
        super().__init__(f"not converted to {target_version}")
        self.versions = versions
        self.obj = obj
        self.wanted = target_version
        self.converter = converter

    async def fetch(self) -> None:
        """Call the conversion webhook."""
        await self.converter.convert([self])


class Versions:
    """The schemas of a CRD's versions, and conversion between them."""

    def __init__(self, spec: Json, converter: WebhookConverter | None = None) -> None:
        """Read the versions from a CRD's `spec`, which the caller must not change afterwards."""
        self.conversion: Mapping[str, Any] = spec.get("conversion") or {}
        self.crd_name = f"{spec['names'].get('plural')}.{spec.get('group')}"
        self.list_kind: str = spec["names"].get("listKind") or ""
        self._converter = converter
        self._schemas: dict[str, Json] = {
            version["name"]: trees.at(version, "schema.openAPIV3Schema") or _ANYTHING
            for version in spec["versions"]
        }
        self._compiled_schemas: dict[str, Structural] = {}
        self._responses: OrderedDict[tuple[str, bytes], bytes] = OrderedDict()
        """The webhook's results, oldest first, by target version and the original object's JSON."""
        self._responses_bytes = 0

    @property
    def uses_webhook(self) -> bool:
        """Whether a webhook converts objects."""
        return self.conversion.get("strategy") == "Webhook"

    def handling(self, version: str) -> "Structural":
        """Return a version's compiled schema; versions with equal schemas share one."""
        cached = self._compiled_schemas.get(version)
        if cached is None:
            from .schema import Structural  # lazy: imports object validation

            schema = self._schemas[version]
            same_schema = (
                other
                for name, other in self._compiled_schemas.items()
                if equal(self._schemas[name], schema)
            )
            cached = self._compiled_schemas[version] = next(same_schema, None) or Structural(schema)
        return cached

    def differ_only_in_name(self, version: str, other_version: str) -> bool:
        """Return whether converting between two versions changes only apiVersion."""
        return version == other_version or (
            not self.uses_webhook and self.handling(version) is self.handling(other_version)
        )

    def prune_and_default(self, obj: Json) -> None:
        """Prune and default a stored object by its version's current schema, in place."""
        version = _version_name(obj["apiVersion"])
        if version in self._schemas:
            self.handling(version).restore(obj)

    def converted(self, obj: Json, api_version: str) -> Json:
        """Convert an object to another apiVersion. Raises Unconverted."""
        if obj["apiVersion"] == api_version:
            return obj
        if _version_name(obj["apiVersion"]) not in self._schemas:
            raise StorageReadError(f"{INVALID_VERSION}: {obj['apiVersion']}")
        if not self.uses_webhook:
            result = {**obj, "apiVersion": api_version}
            if self.differ_only_in_name(
                _version_name(obj["apiVersion"]), _version_name(api_version)
            ):
                return result
            result = _parse_object(orjson.dumps(result))  # a deep copy, since it is pruned in place
        else:
            response = self._responses.get((api_version, orjson.dumps(obj, option=_SORT_KEYS)))
            if response is None:
                assert self._converter is not None  # always set in a running server
                raise Unconverted(self, obj, api_version, self._converter)
            result = _parse_object(response)
        self.handling(_version_name(api_version)).prune(result)
        return result

    def cache_response(self, obj: Json, api_version: str, response: Json) -> None:
        """Cache the webhook's conversion of an object."""
        responses = self._responses
        original = orjson.dumps(obj, option=_SORT_KEYS)
        if (previous := responses.pop((api_version, original), None)) is not None:
            self._responses_bytes -= len(original) + len(previous)
        encoded = orjson.dumps(response)
        responses[api_version, original] = encoded
        self._responses_bytes += len(original) + len(encoded)
        # Evict the oldest entries. The newest stays however large it is: a retry needs it.
        while len(responses) > RESPONSES_MAX or (
            len(responses) > 1 and self._responses_bytes > RESPONSES_BYTES_MAX
        ):
            (_, evicted_original), evicted_response = responses.popitem(last=False)
            self._responses_bytes -= len(evicted_original) + len(evicted_response)


def _parse_object(raw: bytes) -> Json:
    result: Json = orjson.loads(raw)
    return result


def _version_name(api_version: str) -> str:
    """Return the version without the group: `example.com/v1` gives `v1`."""
    return api_version.rpartition("/")[2]
