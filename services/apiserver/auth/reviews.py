"""Serves TokenReview, SubjectAccessReview and the other reviews, which are never stored.

Source: Kubernetes pkg/registry/authorization, pkg/registry/authentication.
"""

from collections.abc import Iterable
from dataclasses import replace

from pybernetes.component.clock import Clock
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import BadRequest, Unauthorized
from pybernetes.machinery.resource import Json, Resource

from ..core import meta, trees
from ..core.auth import review_rules
from ..core.auth.accesses import from_resource_attributes
from ..core.auth.grants import Access, PathGrant, ResourceGrant
from ..writing.ownership import UNKNOWN as UNKNOWN_MANAGER
from ..writing.ownership import set_unstored_managers
from .authn import Authenticators, User
from .authz import Authorizers

_SERVER_SET_METADATA = (
    "uid",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "selfLink",
)


class Reviews:
    """Serves the review APIs of authentication.k8s.io and authorization.k8s.io."""

    def __init__(
        self,
        authenticators: Authenticators,
        authorizers: Authorizers,
        clock: Clock,
        *,
        need_admission: bool,
    ) -> None:
        self.need_admission = need_admission
        """Whether admission webhooks are called for reviews, as in Kubernetes before 1.37."""
        self._authenticators = authenticators
        self._authorizers = authorizers
        self._clock = clock

    async def evaluate(
        self,
        resource: Resource,
        namespace: str,
        review: Json,
        user: User,
        manager: str = UNKNOWN_MANAGER,
    ) -> Json:
        """Return the review with its status. Raises Invalid or BadRequest.

        `user` has sent the review, and `manager` is the field manager of that request.
        """
        metadata = trees.without(review.get("metadata") or {}, *_SERVER_SET_METADATA)
        review["metadata"] = metadata
        meta.match_request_namespace(metadata, resource, namespace)
        # The response has managedFields, although a review is never stored.
        set_unstored_managers(resource, review, manager, self._clock.now())
        type_meta = {"kind": resource.kind, "apiVersion": resource.api_version}
        match resource.plural:
            case "selfsubjectreviews":
                created = timestamps.format(self._clock.now())
                review = {**type_meta, "metadata": {"creationTimestamp": created}}
                status: Json = {"userInfo": _user_info(user)}
            case "tokenreviews":
                status = await self._token_status(review)
            case "selfsubjectrulesreviews":
                status = self._rules_status(review, user)
                review = {**type_meta, "metadata": {}, "spec": {}}
            case "selfsubjectaccessreviews":
                _raise_if_invalid(resource, review_rules.validate_self(review))
                status = await self._access_status(review, user)
            case "localsubjectaccessreviews":
                _raise_if_invalid(resource, review_rules.validate_local(review))
                status = await self._access_status(review, _reviewed_user(review))
            case _:  # subjectaccessreviews
                _raise_if_invalid(resource, review_rules.validate_subject(review))
                status = await self._access_status(review, _reviewed_user(review))
        return {**review, "status": status}

    async def _token_status(self, review: Json) -> Json:
        token = trees.text_at(review, "spec.token")
        if not token:
            raise BadRequest("token is required for TokenReview in authentication")
        audiences = [str(audience) for audience in trees.list_at(review, "spec.audiences")]
        # If the token is rejected, the response repeats the rest of the status that was sent.
        sent_status = trees.without(trees.dict_at(review, "status"), "authenticated")
        try:
            identity = await self._authenticators.identify(token, audiences)
        except Unauthorized as error:
            return {"user": {}, **sent_status, "error": error.message}
        info = _user_info(identity.user)
        return {"authenticated": True, "user": info, "audiences": list(identity.audiences)}

    def _rules_status(self, review: Json, user: User) -> Json:
        namespace = trees.text_at(review, "spec.namespace")
        if not namespace:
            raise BadRequest("no namespace on request")
        permissions = self._authorizers.rules_for(user, namespace)
        grants = permissions.grants
        why_incomplete = permissions.gap
        return {
            "resourceRules": [
                _resource_rule(grant) for grant in grants if isinstance(grant, ResourceGrant)
            ],
            "nonResourceRules": [
                _path_rule(grant) for grant in grants if isinstance(grant, PathGrant)
            ],
            "incomplete": bool(why_incomplete),
            **({"evaluationError": why_incomplete} if why_incomplete else {}),
        }

    async def _access_status(self, review: Json, user: User) -> Json:
        access, parse_errors = _reviewed_access(review)
        verdict = await self._authorizers.authorize(user, access)
        status: Json = {"allowed": verdict.allowed}
        if verdict.denied:
            status["denied"] = True
        if verdict.reason:
            status["reason"] = verdict.reason
        if evaluation_error := "; ".join(filter(None, (verdict.error, *parse_errors))):
            status["evaluationError"] = evaluation_error
        return status


def _user_info(user: User) -> Json:
    info: Json = {"username": user.name} if user.name else {}
    info["groups"] = list(user.groups)
    if user.uid:
        info["uid"] = user.uid
    if user.extra:
        info["extra"] = {key: list(values) for key, values in user.extra}
    return info


def _resource_rule(grant: ResourceGrant) -> Json:
    rule: Json = {
        "verbs": list(grant.verbs),
        "apiGroups": list(grant.groups),
        "resources": list(grant.resources),
    }
    if grant.names:
        rule["resourceNames"] = list(grant.names)
    return rule


def _path_rule(grant: PathGrant) -> Json:
    return {"verbs": list(grant.verbs), "nonResourceURLs": list(grant.paths)}


def _reviewed_user(review: Json) -> User:
    """Return the user whose access a review asks about."""
    extra = trees.dict_at(review, "spec.extra")
    return User(
        trees.text_at(review, "spec.user"),
        tuple(trees.list_at(review, "spec.groups")),
        trees.text_at(review, "spec.uid"),
        tuple((key.lower(), tuple(values or ())) for key, values in extra.items()),
    )


def _reviewed_access(review: Json) -> tuple[Access, list[str]]:
    """Return the access under review, and any errors from parsing it."""
    attributes = trees.at(review, "spec.nonResourceAttributes")
    if attributes is not None:
        # An empty path is replaced by a space, because it must not match any rule's path.
        return Access(
            verb=trees.text_at(attributes, "verb"), path=trees.text_at(attributes, "path") or " "
        ), []
    return from_resource_attributes(trees.dict_at(review, "spec.resourceAttributes"))


def _raise_if_invalid(resource: Resource, causes: Iterable[Cause]) -> None:
    if cause_list := list(causes):
        # The error names neither a kind nor an object.
        raise errors.invalid(replace(resource, kind=""), "", cause_list)
