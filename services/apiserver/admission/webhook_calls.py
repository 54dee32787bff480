"""Calls admission webhooks: matches selectors, sends the review and handles the response.

Loaded when the first webhook is configured.
Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook.
"""

from functools import partial
from typing import TYPE_CHECKING, Final

from pybernetes.component.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError, BadRequest, Internal
from pybernetes.machinery.resource import Json, Resource

from .. import request_notes
from ..core import trees
from ..core.admission.invocations import Invocation
from ..core.admission.matching import NAMESPACES as OF_NAMESPACES
from ..core.admission.matching import RequestTarget, in_namespace, namespace_labels
from ..core.webhooks import reviews
from ..core.webhooks.hooks import Hook
from ..core.webhooks.reviews import Verdict
from ..decision_runner import run_decision
from ..storage import paths
from ..writing.namespaces import NAMESPACES
from .chain import Attributes
from .views import Views
from .webhook_settings import WebhookSettings

if TYPE_CHECKING:
    from .webhook_conditions import Conditions

ADMIT: Final = "admit"
_UNASKED_CODE: Final = 503

log = get_logger("webhooks")


class _Failure(Exception):
    """A webhook call failed, or its response is invalid."""

    def __init__(self, text: str, code: int = _UNASKED_CODE) -> None:
        super().__init__(text)
        self.code = code


class WebhookCalls:
    """Calls the webhooks of one admission stage."""

    def __init__(self, settings: WebhookSettings, stage: str) -> None:
        """`stage` is the `type` label in metrics."""
        self.views = Views(settings.resources)
        self._settings = settings
        self._stage = stage
        self._conditions: dict[str, tuple[Hook, Conditions]] = {}

    async def is_meant(self, invocation: Invocation[Hook], asked: Attributes) -> bool:
        """Return whether the selectors and matchConditions match. Raises NotFound, Forbidden."""
        hook, place = invocation.hook, place_of(asked)
        if not hook.matcher.namespaces.is_everything and in_namespace(place):
            found = namespace_labels(place, asked.new, await self._namespace(asked))
            if not hook.matcher.namespaces.matches(found):
                return False
        if not hook.matcher.selects(asked.new, asked.old):
            return False
        return not hook.config.get("matchConditions") or await self._is_met(invocation, asked)

    async def _is_met(self, invocation: Invocation[Hook], asked: Attributes) -> bool:
        """Return whether the match conditions of a webhook are all true. Raises Forbidden."""
        from .webhook_conditions import Conditions

        hook = invocation.hook
        of_hook, conditions = self._conditions.get(hook.id) or (None, None)
        if conditions is None or of_hook is not hook:
            conditions = Conditions(hook.config)
            self._conditions[hook.id] = hook, conditions
        request = await self._request(invocation, asked)
        found = await conditions.are_met(request, asked, self._settings.authorizers())
        if not found:
            self._settings.figures.excluded((hook.name, self._stage, asked.verb.upper()))
        return found

    async def ask(
        self, invocation: Invocation[Hook], asked: Attributes, index: int
    ) -> Verdict | None:
        """Call a webhook and return its verdict; None if the call failed open.

        Raises ApiError to reject the request.
        """
        hook = invocation.hook
        which = (hook.name, self._stage, asked.verb.upper())
        figures, clock = self._settings.figures, self._settings.clock
        begun_s, code, is_rejected = clock.monotonic_s(), 0, True
        try:
            said = await self._asked(invocation, asked)
            if not said.is_allowed:
                refusal = reviews.refusal(hook.name, said.status)
                code = refusal.http_code
                figures.rejected(which, "no_error", code)
                raise refusal
            code, is_rejected = 200, False
            return said
        except _Failure as failure:
            code, text = failure.code, f'failed calling webhook "{hook.name}": {failure}'
            is_rejected = not hook.may_fail
            if is_rejected:
                figures.rejected(which, "calling_webhook_error", code)
                raise internal(text) from None
            log.warning("webhook call failed", why=text)
            figures.failed_open(hook.name, self._stage)
            kind = "mutation" if self._stage == ADMIT else "validating"
            round_ = int(asked.rounds.is_second)
            key = f"failed-open.{kind}.webhook.admission.k8s.io/round_{round_}_index_{index}"
            request_notes.annotate(key, hook.name)
            return None
        finally:
            seconds = clock.monotonic_s() - begun_s
            figures.asked(which, seconds, code, is_rejected=is_rejected)

    async def _asked(self, invocation: Invocation[Hook], asked: Attributes) -> Verdict:
        hook = invocation.hook
        if asked.dry_run and not hook.allows_dry_run:
            raise BadRequest(f'admission webhook "{hook.name}" does not support dry run')
        uid = self._settings.ids.uid()
        try:
            version = reviews.version_of(hook.config)
        except ValueError as error:
            raise _Failure(str(error), BadRequest.http_code) from None
        sent = reviews.review(version, uid, await self._request(invocation, asked))
        config = trees.members(hook.config, "clientConfig")
        try:
            answer = await self._settings.webhooks.call(config, sent, hook.timeout_s)
        except ApiError as error:
            raise _Failure(f"failed to call webhook: {error}", error.http_code) from None
        try:
            said = reviews.verdict(version, uid, answer, is_mutating=self._stage == ADMIT)
        except ValueError as error:
            raise _Failure(f"received invalid webhook response: {error}") from None
        for key, value in said.annotations.items():
            request_notes.annotate(f"{hook.name}/{key}", value)
        for text in said.warnings:
            request_notes.warn(text)
        return said

    async def shown(
        self, obj: Json | None, asked: Attributes, source: Resource, wanted: Resource
    ) -> Json | None:
        """Convert a request's object to another version, which may call a conversion webhook."""
        return await run_decision(
            partial(self.views.converted, obj, asked.subresource, source, wanted)
        )

    async def _request(self, invocation: Invocation[Hook], asked: Attributes) -> Json:
        """Build the AdmissionRequest for a webhook."""
        wanted, part, kind_of = invocation.resource, asked.subresource, self.views.kind_of
        namespace = asked.namespace
        if (asked.resource.group, asked.resource.plural) == OF_NAMESPACES:
            namespace = asked.name
        named = {"name": asked.name, "namespace": namespace}
        return {
            **reviews.place(wanted, kind_of(wanted, part), part),
            **reviews.place(asked.resource, kind_of(asked.resource, part), part, "request"),
            **{key: value for key, value in named.items() if value},
            "operation": asked.verb.upper(),
            "userInfo": reviews.user_info(asked.user),
            "object": await self.shown(asked.new, asked, asked.resource, wanted),
            "oldObject": await self.shown(asked.old, asked, asked.resource, wanted),
            "dryRun": asked.dry_run,
            "options": _options(asked),
        }

    async def _namespace(self, asked: Attributes) -> Json | None:
        """Return the stored namespace of a request. Raises NotFound."""
        is_itself = (asked.resource.group, asked.resource.plural) == OF_NAMESPACES
        name = asked.name if is_itself else asked.namespace
        if is_itself and asked.verb == "create":
            return None
        key = paths.key(NAMESPACES, "", name)
        objects = self._settings.objects
        found = objects.of(NAMESPACES).get(key)
        if found is None:
            await objects.fresh()
            found = objects.of(NAMESPACES).get(key)
        if found is None:
            raise errors.not_found(NAMESPACES, name)
        return {"metadata": {"labels": found.labels}}


def place_of(asked: Attributes) -> RequestTarget:
    """Return the verb, resource and subresource of a request."""
    return RequestTarget(asked.verb, asked.resource, asked.subresource)


def internal(text: str) -> Internal:
    """Return an Internal error with Kubernetes' wording."""
    return Internal(f"Internal error occurred: {text}", details={"causes": [{"message": text}]})


def _options(asked: Attributes) -> Json | None:
    """Return the request's options as a CreateOptions, UpdateOptions or DeleteOptions."""
    if asked.verb == "connect":
        return None
    kind = f"{asked.verb.title()}Options"
    return {"kind": kind, "apiVersion": "meta.k8s.io/v1", **(asked.options or {})}
