"""The ImagePolicyWebhook admission plugin: an external service decides which images may run.

Source: Kubernetes plugin/pkg/admission/imagepolicy.
"""

from pathlib import Path
from typing import Final, NamedTuple

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.remote import RemoteError
from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.memo import BoundedCache

from ..auth.kubeconfig import load_webhook
from ..auth.webhook_reviews import send_review
from ..core import request_notes, trees
from ..writing.admission_chain import Attributes

TIMEOUT_S: Final = 30.0
_ANNOTATION_PREFIX: Final = "imagepolicywebhook.image-policy.k8s.io/"


class _DurationSetting(NamedTuple):
    """The unit, range and default of a duration in the plugin's configuration."""

    unit_s: float
    min_s: float
    max_s: float
    default_s: float


_DURATIONS: Final = {
    "allowTTL": _DurationSetting(unit_s=1.0, min_s=1, max_s=30 * 60, default_s=300.0),
    "denyTTL": _DurationSetting(unit_s=1.0, min_s=1, max_s=30 * 60, default_s=30.0),
    "retryBackoff": _DurationSetting(unit_s=0.001, min_s=0.001, max_s=5 * 60, default_s=0.5),
}

log = get_logger("images")


class ImagePolicyWebhook:
    name = "ImagePolicyWebhook"

    def __init__(self, configuration: Json, clock: Clock) -> None:
        """Raises ValueError for an invalid configuration."""
        config = trees.dict_at(configuration, "imagePolicy")
        if not config.get("kubeConfigFile"):
            raise ValueError("ImagePolicyWebhook: imagePolicy.kubeConfigFile: Required value")
        self._remote, self._url = load_webhook(Path(config["kubeConfigFile"]), TIMEOUT_S)
        self._allow_ttl_s = _configured_seconds(config, "allowTTL")
        self._deny_ttl_s = _configured_seconds(config, "denyTTL")
        self._backoff_s = _configured_seconds(config, "retryBackoff")
        self._fails_open = config.get("defaultAllow") is True
        self._clock = clock
        self._cache: BoundedCache[bytes, tuple[float, Json]] = BoundedCache()
        """The expiry time and the status of each review, by its spec."""

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural)
        is_handled = subresource in ("", "ephemeralcontainers")
        return verb in ("create", "update") and target == ("", "pods") and is_handled

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if an image is denied, or the webhook fails without `defaultAllow`."""
        spec = _review_spec(attributes)
        try:
            status = await self._cached_status(spec)
        except RemoteError as error:
            log.warning("image policy webhook call failed", why=str(error))
            if not self._fails_open:
                raise attributes.forbidden(str(error)) from None
            request_notes.annotate(f"{_ANNOTATION_PREFIX}failed-open", "true")
            return
        for key, text in trees.dict_at(status, "auditAnnotations").items():
            request_notes.annotate(f"{_ANNOTATION_PREFIX}{key}", str(text))
        if status.get("allowed") is not True:
            reason = trees.text_at(status, "reason")
            detail = f"image policy webhook backend denied one or more images: {reason}"
            unexplained_detail = "one or more images rejected by webhook backend"
            raise attributes.forbidden(detail if reason else unexplained_detail)

    def cache_key(self, _: Attributes) -> None:
        """Return None, so that the admission chain never caches the verdict, which may change.

        `_cached_status` has a cache of its own, whose entries expire.
        """

    async def close(self) -> None:
        """Close the connections."""
        await self._remote.close()

    async def _cached_status(self, spec: Json) -> Json:
        """Return the ImageReview status, from the cache or the webhook. Raises RemoteError."""
        key = orjson.dumps(spec, option=orjson.OPT_SORT_KEYS)
        now_s = self._clock.monotonic_s()
        expires_s, status = self._cache.get(key, (0.0, {}))
        if now_s < expires_s:
            return status
        status = await self._send_review(spec)
        is_allowed = status.get("allowed") is True
        self._cache.put(
            key, (now_s + (self._allow_ttl_s if is_allowed else self._deny_ttl_s), status)
        )
        return status

    async def _send_review(self, spec: Json) -> Json:
        review = {
            "kind": "ImageReview",
            "apiVersion": "imagepolicy.k8s.io/v1alpha1",
            "metadata": {"creationTimestamp": None},
            "spec": spec,
            "status": {"allowed": False},
        }
        return await send_review(self._remote, self._url, review, self._backoff_s)


def _configured_seconds(config: Json, key: str) -> float:
    """Return a configured duration: 0 means the default, -1 means zero."""
    unit_s, min_s, max_s, default_s = _DURATIONS[key]
    value = config.get(key) or 0
    if value == 0:
        return default_s
    if value == -1:
        return 0.0
    if not min_s <= value * unit_s <= max_s:
        raise ValueError(
            f"ImagePolicyWebhook: imagePolicy.{key}: valid value is between {min_s} s and {max_s} s"
        )
    return float(value * unit_s)


def _review_spec(attributes: Attributes) -> Json:
    """Return the ImageReview spec for a pod."""
    pod = attributes.new
    container_fields = (
        ("ephemeralContainers",) if attributes.subresource else ("containers", "initContainers")
    )
    containers = [
        container for field in container_fields for container in trees.list_at(pod, f"spec.{field}")
    ]
    annotations = {
        key: text
        for key, text in trees.annotations_of(pod).items()
        if ".image-policy.k8s.io/" in key
    }
    return {
        "containers": [{"image": container.get("image") or ""} for container in containers],
        **({"annotations": annotations} if annotations else {}),
        "namespace": attributes.namespace,
    }
