"""Issues and validates bound ServiceAccount tokens (TokenRequest).

A token has an audience and an expiry. It is invalid once its account or bound object is deleted.

Source: Kubernetes pkg/registry/core/serviceaccount/storage/token.go, pkg/serviceaccount/jwt.go.
"""

import base64
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime, timedelta

import orjson

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery import errors, timestamps
from pybernetes.machinery.errors import BadRequest, NotFound, Unauthorized
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.memo import BoundedCache

from ..core import request_notes, trees
from ..core.auth.claims import Claims, Ref, to_payload
from ..core.auth.claims import read as read_claims
from ..core.resources.account_volumes import TOKEN_LIFETIME_S as PROJECTED_LIFETIME_S
from ..core.rules import checks
from ..core.served_resources import ServedResources
from ..core.watching.entry import Entry
from ..reading.reader import Reader
from .authn import Identified, User, service_account_groups
from .signing import Signer
from .token_uses import TokenUses

DELETION_LEEWAY = timedelta(seconds=60)
"""How long a token stays valid after its bound object's deletionTimestamp."""
CLOCK_LEEWAY_S = 60
"""Allowed clock skew between API servers."""
EXTENDED_LIFETIME_S = 365 * 24 * 3600
"""Extended lifetime of a pod's projected token, for programs that read it only once."""
TOKENS_BYTES_MAX = 8 << 20
"""Size of the cache of tokens with a verified signature."""
KEYS_CHECK_S = 1.0
"""A cached token stays valid at most this long after its key is removed."""

TOKEN_REQUEST = Resource(
    "authentication.k8s.io", "v1", "TokenRequest", "tokenrequests", namespaced=True
)
_INVALIDATED = "service account token has been invalidated"
_ISSUED_ID_ANNOTATION = "authentication.kubernetes.io/issued-credential-id"
"""In the audit log, this links the request for a token to the requests that use it."""
_BINDABLE_PLURALS = {"Pod": "pods", "Node": "nodes", "Secret": "secrets"}


class Objects:
    """Looks up the objects that tokens refer to: in the cache, then in the store."""

    def __init__(self, resources: ServedResources, reader: Reader) -> None:
        self._resources = resources
        self._reader = reader

    async def find(self, plural: str, namespace: str, name: str) -> Entry:
        """Return an object. Raises NotFound."""
        resource_type = self._resources.find("", "v1", plural)
        namespace = namespace if resource_type.resource.namespaced else ""
        try:  # resourceVersion 0 reads from the cache, which may lack a new object
            return await self._reader.entry(resource_type, namespace, name, resource_version="0")
        except NotFound:
            return await self._reader.entry(resource_type, namespace, name)


class TokenRequests:
    """Issues tokens: the subresource `token` of service accounts."""

    def __init__(
        self,
        resources: ServedResources,
        reader: Reader,
        signer: Signer,
        clock: Clock,
        ids: Ids,
        *,
        issuer: str,
        audiences: Sequence[str],
        lifetime_max_s: int = 1 << 32,
    ) -> None:
        self._lifetime_max_s = lifetime_max_s
        self._objects = Objects(resources, reader)
        self._signer = signer
        self._clock = clock
        self._ids = ids
        self._issuer = issuer
        self._audiences = tuple(audiences)

    async def issue(self, namespace: str, name: str, request: Json) -> Json:
        """Return the request with a token. Raises Invalid, BadRequest, NotFound, Conflict."""
        if (sent_name := trees.name_of(request)) and sent_name != name:
            detail = "must match the service account name if specified"
            raise errors.invalid(
                TOKEN_REQUEST, name, [checks.invalid("metadata.name", sent_name, detail)]
            )
        account = (await self._objects.find("serviceaccounts", namespace, name)).tree()
        _check_request(request, _ref_to(account))
        audiences = tuple(trees.list_at(request, "spec.audiences")) or self._audiences
        bound_refs = await self._bound_refs(request, namespace, name)
        lifetime_s = self._lifetime_s(trees.int_at(request, "spec.expirationSeconds"))
        issued_s = int(self._clock.now().timestamp())
        expires_s = issued_s + lifetime_s
        # A pod's default projected token is recognised by its odd lifetime of 3607 s. The response
        # reports the requested expiry, but the token itself is valid for a year.
        is_extended = (
            lifetime_s == PROJECTED_LIFETIME_S
            and "pod" in bound_refs
            and audiences == self._audiences
        )
        claims = Claims(
            issuer=self._issuer,
            audiences=audiences,
            issued_s=issued_s,
            expires_s=issued_s + EXTENDED_LIFETIME_S if is_extended else expires_s,
            warn_after_s=expires_s if is_extended else 0,
            id=self._ids.uid(),
            namespace=namespace,
            account=_ref_to(account),
            **bound_refs,
        )
        request_notes.annotate(_ISSUED_ID_ANNOTATION, f"JTI={claims.id}")
        status = {
            "token": self._signer.sign(to_payload(claims)),
            "expirationTimestamp": _format_unix_time(expires_s),
        }
        metadata = {
            **trees.dict_at(request, "metadata"),
            "uid": _ref_to(account).uid,
            "name": name,
            "namespace": namespace,
            "creationTimestamp": timestamps.format(self._clock.now()),
        }
        spec = {**trees.dict_at(request, "spec"), "audiences": list(audiences)}
        spec["expirationSeconds"] = lifetime_s
        return {
            "kind": TOKEN_REQUEST.kind,
            "apiVersion": TOKEN_REQUEST.api_version,
            "metadata": metadata,
            "spec": spec,
            "status": status,
        }

    def _lifetime_s(self, requested_s: int) -> int:
        """Return a token's lifetime, and warn the client if it is less than requested."""
        max_s = self._lifetime_max_s
        if requested_s > max_s:
            text = f"requested expiration of {requested_s} seconds shortened to {max_s} seconds"
            request_notes.warn(text)
        return min(requested_s, max_s)

    async def _bound_refs(self, request: Json, namespace: str, account_name: str) -> dict[str, Ref]:
        """Return references to the bound object and, for a pod, to its node.

        The keys are fields of `Claims`: "pod", "node" or "secret".
        """
        requested_ref = trees.at(request, "spec.boundObjectRef")
        if requested_ref is None:
            return {}
        kind = trees.text_at(requested_ref, "kind")
        group = trees.text_at(requested_ref, "apiVersion").rpartition("/")[0]
        if group or kind not in _BINDABLE_PLURALS:
            raise BadRequest(f"cannot bind token to object of type {trees.gvk_text(requested_ref)}")
        name = trees.text_at(requested_ref, "name")
        requested_uid = trees.text_at(requested_ref, "uid")
        bound_object = (await self._objects.find(_BINDABLE_PLURALS[kind], namespace, name)).tree()
        if kind == "Pod" and trees.text_at(bound_object, "spec.serviceAccountName") != account_name:
            raise BadRequest(
                f'cannot bind token for serviceaccount "{account_name}" to pod running with '
                "different serviceaccount name."
            )
        ref = _ref_to(bound_object)
        if requested_uid and requested_uid != ref.uid:
            raise errors.conflict(
                Resource("", "v1", kind, plural=kind, namespaced=kind != "Node"),
                name,
                f"the UID in the bound object reference ({requested_uid}) does not match the UID "
                "in record. The object might have been deleted and then recreated",
            )
        bound_refs = {kind.lower(): ref}
        if kind == "Pod" and (node := trees.text_at(bound_object, "spec.nodeName")):
            bound_refs["node"] = await self._node_ref(node)
        return bound_refs

    async def _node_ref(self, name: str) -> Ref:
        try:
            return _ref_to((await self._objects.find("nodes", "", name)).tree())
        except NotFound:  # as in Kubernetes: the pod's Node object may not exist yet
            return Ref(name, "")


class ServiceAccountTokens:
    """Authenticates ServiceAccount tokens issued by this cluster."""

    def __init__(
        self,
        resources: ServedResources,
        reader: Reader,
        signer: Signer,
        clock: Clock,
        uses: TokenUses,
        *,
        issuer: str,
    ) -> None:
        self._objects = Objects(resources, reader)
        self._signer = signer
        self._clock = clock
        self._token_uses = uses
        self._issuer = issuer
        self._cache: BoundedCache[str, tuple[Claims, User]] = BoundedCache(TOKENS_BYTES_MAX)
        self._keys: object = None
        """The keys that verified the cached tokens."""
        self._next_keys_check_s = 0.0

    async def identify(self, token: str, audiences: Sequence[str]) -> Identified | None:
        """Authenticate a token; return None if this cluster is not its issuer.

        Raises Unauthorized if it is forged, expired, invalidated, or for other audiences.
        """
        if self._cache and self._clock.monotonic_s() >= self._next_keys_check_s:
            self._clear_cache_if_keys_changed()
        verified = self._cache.get(token) or self._verify(token)
        if verified is None:
            return None
        claims, user = verified
        now = self._clock.now()
        if now.timestamp() - CLOCK_LEEWAY_S >= claims.expires_s:
            raise Unauthorized("service account token has expired")
        if now.timestamp() + CLOCK_LEEWAY_S < claims.issued_s:
            raise Unauthorized("service account token is not valid yet")
        valid_audiences = tuple(audience for audience in audiences if audience in claims.audiences)
        if not valid_audiences:
            raise Unauthorized(
                f"token audiences {list(claims.audiences)} is invalid for the target audiences "
                f"{list(audiences)}"
            )
        for plural, ref in _bound_objects(claims):
            bound_object = await self._existing_object(plural, claims.namespace, ref, now)
            if plural == "secrets":
                # Label a legacy token Secret with the day of its last use, for later cleanup.
                await self._token_uses.record_use(bound_object, claims.account.name)
        return Identified(user, valid_audiences)

    def _clear_cache_if_keys_changed(self) -> None:
        self._next_keys_check_s = self._clock.monotonic_s() + KEYS_CHECK_S
        # The signer returns the same object until its key file changes.
        if (keys := self._signer.keys()) is not self._keys:
            self._keys = keys
            self._cache.clear()

    def _verify(self, token: str) -> tuple[Claims, User] | None:
        """Verify and cache a token; None if it has another issuer. Raises Unauthorized."""
        if issuer_of(token) != self._issuer:
            return None
        self._clear_cache_if_keys_changed()
        try:
            claims = read_claims(self._signer.verify(token))
        except ValueError as error:
            raise Unauthorized(f"invalid bearer token: {error}") from error
        groups = service_account_groups(claims.namespace)
        user = User(claims.subject, groups, claims.account.uid, claims.extra)
        return self._cache.put(token, (claims, user))

    async def _existing_object(self, plural: str, namespace: str, ref: Ref, now: datetime) -> Json:
        """Return an object that a token is bound to. Raises Unauthorized if it is gone."""
        try:
            bound_object = (await self._objects.find(plural, namespace, ref.name)).tree()
        except NotFound:
            raise Unauthorized(_INVALIDATED) from None
        if trees.text_at(bound_object, "metadata.uid") != ref.uid:
            raise Unauthorized(_INVALIDATED)
        deleted_at = trees.text_at(bound_object, "metadata.deletionTimestamp")
        if deleted_at and timestamps.parse(deleted_at) + DELETION_LEEWAY < now:
            raise Unauthorized(_INVALIDATED)
        return bound_object


def _bound_objects(claims: Claims) -> Iterator[tuple[str, Ref]]:
    """Yield the objects whose deletion invalidates a token; a pod's node is not one."""
    yield "serviceaccounts", claims.account
    if claims.pod is not None:
        yield "pods", claims.pod
    elif claims.secret is not None:
        yield "secrets", claims.secret
    elif claims.node is not None:
        yield "nodes", claims.node


def issuer_of(token: str) -> str:
    """Return a JWT's unverified `iss` claim; "" if the token is not a JWT."""
    parts = token.split(".")
    if len(parts) != 3:
        return ""
    _header, encoded_payload, _signature = parts
    try:
        padded = encoded_payload + "=" * (-len(encoded_payload) % 4)
        payload = orjson.loads(base64.urlsafe_b64decode(padded))
        # Read the claim as Go would, which ignores the case of JSON keys.
        return trees.text_at(unmarshal(payload, {"iss": str}, folds_case=True), "iss")
    except ValueError:
        return ""


def _check_request(request: Json, account: Ref) -> None:
    """Raise Conflict if a TokenRequest names another UID, and Invalid for a bad lifetime."""
    if (uid := trees.text_at(request, "metadata.uid")) and uid != account.uid:
        raise errors.conflict(
            Resource(
                TOKEN_REQUEST.group,
                TOKEN_REQUEST.version,
                TOKEN_REQUEST.kind,
                plural=TOKEN_REQUEST.kind,
                namespaced=True,
            ),
            account.name,
            f"the UID in the token request ({uid}) does not match the UID of the service account "
            f"({account.uid})",
        )
    field = "spec.expirationSeconds"
    if causes := list(checks.token_lifetime(field, trees.int_at(request, field))):
        raise errors.invalid(TOKEN_REQUEST, "", causes)


def _ref_to(obj: Json) -> Ref:
    return Ref(trees.name_of(obj), trees.text_at(obj, "metadata.uid"))


def _format_unix_time(moment_s: int) -> str:
    return timestamps.format(datetime.fromtimestamp(moment_s, UTC))
