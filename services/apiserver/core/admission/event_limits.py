"""EventRateLimit: rate limits by server, namespace, user or involved object.

Source: Kubernetes plugin/pkg/admission/eventratelimit.
"""

import hashlib
from collections import OrderedDict
from collections.abc import Sequence
from typing import Final

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks

BUCKETS_MAX: Final = 4096
"""Default number of buckets per limit, used when `cacheSize` is unset."""
TYPES: Final = ("Namespace", "Server", "SourceAndObject", "User")
_SOURCE: Final = ("source.component", "source.host")
_OBJECT: Final = tuple(
    f"involvedObject.{key}" for key in ("kind", "namespace", "name", "uid", "apiVersion")
)


class Limit:
    """One rate limit: an LRU cache of token buckets."""

    def __init__(self, config: Json) -> None:
        self.type: Final = config["type"]
        self._tokens_per_s = float(config["qps"])
        self._burst = float(config["burst"])
        self._buckets_max: int = config.get("cacheSize") or BUCKETS_MAX
        self._buckets: OrderedDict[bytes, tuple[float, float]] = OrderedDict()
        """Each bucket's tokens and the time of its last update, least recently used first."""

    def try_accept(self, key: str, now_s: float) -> bool:
        """Count one event, and return whether it is within the limit."""
        digest = hashlib.sha256(key.encode()).digest()  # a key can be as large as its Event
        tokens, updated_s = self._buckets.pop(digest, (self._burst, now_s))
        tokens = min(self._burst, tokens + (now_s - updated_s) * self._tokens_per_s)
        is_allowed = tokens >= 1
        self._buckets[digest] = (tokens - 1 if is_allowed else tokens, now_s)
        if len(self._buckets) > self._buckets_max:
            self._buckets.popitem(last=False)
        return is_allowed

    def key(self, namespace: str, user: str, event: Json) -> str:
        """Return the key of the bucket that an event counts against."""
        match self.type:
            case "Namespace":
                return namespace
            case "User":
                return user
            case "SourceAndObject":
                return "".join(trees.text_at(event, path) for path in (*_SOURCE, *_OBJECT))
        return ""  # "Server": all events share one bucket


def faults(limits: Sequence[Json]) -> list[Cause]:
    """Validate the configured limits."""
    if not limits:
        return [checks.invalid("limits", None, "must not be empty")]
    causes = []
    for index, limit in enumerate(limits):
        path = f"limits[{index}]"
        kind = limit.get("type") or ""
        if kind not in TYPES:
            causes.append(checks.not_supported(f"{path}.type", kind, TYPES))
        for key in ("burst", "qps"):
            if (limit.get(key) or 0) <= 0:
                causes.append(
                    checks.invalid(f"{path}.{key}", limit.get(key) or 0, "must be positive")
                )
        if kind != "Server" and (limit.get("cacheSize") or 0) < 0:
            size = limit["cacheSize"]
            causes.append(checks.invalid(f"{path}.cacheSize", size, "must not be negative"))
    return causes
