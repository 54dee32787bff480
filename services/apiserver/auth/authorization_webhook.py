"""The Webhook authorizer: sends SubjectAccessReviews and caches the results.

Source: Kubernetes staging/src/k8s.io/apiserver/plugin/pkg/authorizer/webhook.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.component.remote import Remote, RemoteError
from pybernetes.logs import get_logger
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import BoundedCache

from ..core import trees
from ..core.auth.authorization_settings import Webhook
from ..core.auth.grants import Access, Verdict
from ..core.resource import Requester
from .authz import Permissions
from .webhook_reviews import send_review

CHARACTERS_MAX: Final = 10_000
"""Size limit on the client-controlled parts of a cache key; larger ones are not cached."""

_LABEL_OPERATORS: Final = {
    "=": "In",
    "in": "In",
    "!=": "NotIn",
    "notin": "NotIn",
    "exists": "Exists",
    "!": "DoesNotExist",
}
"""The operators of label selectors, and their names in a SubjectAccessReview."""
_NO_OPINION: Final = Verdict(allowed=False)
"""Neither allowed nor denied, so the next authorizer decides."""
_CONTRADICTION: Final = "webhook subject access review returned both allow and deny response"

log = get_logger("authorization")


class AuthorizationWebhook:
    def __init__(self, remote: Remote, url: str, settings: Webhook, clock: Clock) -> None:
        self._remote = remote
        self._url = url
        self._settings = settings
        self._clock = clock
        self._cache: BoundedCache[tuple[str, Access], tuple[Verdict, float]] = BoundedCache()
        """The verdict and its expiry time, by user and requested access."""

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        """Return the webhook's decision. Requests that fail the matchConditions are not sent."""
        spec = spec_of(user, access)
        try:
            if not self._conditions_match(spec):
                return _NO_OPINION
        except ValueError as error:
            log.warning("cannot evaluate a match condition", why=str(error))
            return self._failure_verdict(error)
        user_key = _user_key(user)
        key = (user_key, access)
        if (cached := self._cache.get(key)) is not None:
            verdict, expires_s = cached
            if self._clock.monotonic_s() < expires_s:
                return verdict
        try:
            status = await self._send_review(spec)
        except RemoteError as error:
            log.warning("authorization webhook call failed", why=str(error))
            return self._failure_verdict(error)
        is_denied = status.get("denied") is True
        is_allowed = status.get("allowed") is True
        verdict = Verdict(
            allowed=is_allowed and not is_denied,
            reason=trees.text_at(status, "reason"),
            denied=is_denied,
            error=_CONTRADICTION if is_allowed and is_denied else "",
        )
        ttl_s = self._settings.allowed_s if verdict.allowed else self._settings.refused_s
        key_length = len(user_key) + len(access.path) + len(access.name)
        if ttl_s and key_length <= CHARACTERS_MAX:
            self._cache.put(key, (verdict, self._clock.monotonic_s() + ttl_s))
        return verdict

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        """Return an incomplete result: a webhook cannot list its rules."""
        return Permissions(gap="webhook authorizer does not support user rule resolution")

    def _failure_verdict(self, error: Exception) -> Verdict:
        """Return the verdict for a failure: a denial or no opinion, as the settings say."""
        return Verdict(allowed=False, denied=self._settings.denies_on_failure, error=str(error))

    def _conditions_match(self, spec: Json) -> bool:
        """Return whether all matchConditions are true. A false one takes precedence over errors."""
        first_error: ValueError | None = None
        for condition in self._settings.conditions:
            try:
                if condition.value(spec) is not True:
                    return False
            except ValueError as error:
                first_error = first_error or error
        if first_error is not None:
            raise first_error
        return True

    async def _send_review(self, spec: Json) -> Json:
        review = {
            "kind": "SubjectAccessReview",
            "apiVersion": f"authorization.k8s.io/{self._settings.version}",
            "metadata": {"creationTimestamp": None},
            "spec": _in_version(self._settings.version, spec),
            "status": {"allowed": False},
        }
        return await send_review(self._remote, self._url, review)


def spec_of(user: Requester, access: Access) -> Json:
    """Build the spec of a SubjectAccessReview."""
    extra = {key: list(values) for key, values in user.extra}
    subject = {"user": user.name, "groups": list(user.groups), "uid": user.uid, "extra": extra}
    if access.path:
        return {**subject, "nonResourceAttributes": {"path": access.path, "verb": access.verb}}
    attributes: Json = {
        "namespace": access.namespace,
        "verb": access.verb,
        "group": access.group,
        "version": access.version or "*",
        "resource": access.resource,
        "subresource": access.subresource,
        "name": access.name,
    }
    for key, selector in (
        ("fieldSelector", _field_requirements(access)),
        ("labelSelector", _label_requirements(access)),
    ):
        if requirements := list(selector):
            attributes[key] = {"requirements": requirements}
    return {**subject, "resourceAttributes": attributes}


def _field_requirements(access: Access) -> Iterator[Json]:
    for term in access.fields.terms:
        operator = "NotIn" if term.is_negated else "In"
        yield {"key": term.field, "operator": operator, "values": [term.value]}


def _label_requirements(access: Access) -> Iterator[Json]:
    for requirement in access.labels.requirements:
        if operator := _LABEL_OPERATORS.get(requirement.operator):
            yield {"key": requirement.key, "operator": operator, "values": list(requirement.values)}


def _in_version(version: str, spec: Json) -> Json:
    """Convert a spec to an API version: v1beta1 names the `groups` field `group`."""
    if version != "v1beta1":
        return spec
    return {("group" if key == "groups" else key): value for key, value in spec.items()}


def _user_key(user: Requester) -> str:
    return repr((user.name, tuple(user.groups), user.uid, tuple(user.extra)))
