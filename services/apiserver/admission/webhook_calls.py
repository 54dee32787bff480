"""Calls admission webhooks: matches selectors, sends the review and handles the response.

This module is imported only when the first webhook is configured.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook.
"""

from functools import partial
from typing import TYPE_CHECKING, Final

from pybernetes.logs import get_logger
from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError, BadRequest, Internal
from pybernetes.machinery.resource import Json, Resource

from ..core import request_notes, trees
from ..core.admission.invocations import Invocation
from ..core.admission.matching import NAMESPACES as NAMESPACES_GROUP_RESOURCE
from ..core.admission.matching import RequestTarget, in_namespace, namespace_labels
from ..core.webhooks import replies, reviews
from ..core.webhooks.hooks import Hook
from ..core.webhooks.outcomes import Outcome
from ..core.webhooks.reviews import Verdict
from ..writing.admission_chain import Attributes
from ..writing.decision_runner import run_decision
from ..writing.namespaces import NAMESPACES
from .namespace_lifecycle import namespace_entry
from .version_converter import VersionConverter
from .webhook_settings import WebhookSettings

if TYPE_CHECKING:
    from .webhook_conditions import Conditions

ADMIT: Final = "admit"
"""The stage of mutating webhooks; the other is "validating"."""
_CALL_FAILED_CODE: Final = 503

log = get_logger("webhooks")


class _CallError(Exception):
    """A webhook call failed, or its response is invalid."""

    def __init__(self, text: str, code: int = _CALL_FAILED_CODE) -> None:
        super().__init__(text)
        self.code = code


class WebhookCalls:
    """Calls the webhooks of one admission stage."""

    def __init__(self, settings: WebhookSettings, stage: str) -> None:
        """`stage` is ADMIT or "validating". It is also the `type` label of the metrics."""
        self.converter = VersionConverter(settings.resources)
        self._settings = settings
        self._stage = stage
        self._compiled_conditions: dict[str, tuple[Hook, Conditions]] = {}
        """By webhook ID: the `Hook` that its matchConditions were compiled from, and the result."""

    def drop_compiled_conditions(self) -> None:
        """Make the next requests compile their webhooks' matchConditions again."""
        self._compiled_conditions.clear()

    async def matches_request(self, invocation: Invocation[Hook], attributes: Attributes) -> bool:
        """Return whether the selectors and matchConditions match. Raises NotFound, Forbidden."""
        hook = invocation.hook
        target = target_of(attributes)
        # The namespaceSelector applies only to namespaced objects and to Namespaces.
        if not hook.matcher.namespaces.is_everything and in_namespace(target):
            ns_labels = namespace_labels(target, attributes.new, await self._namespace(attributes))
            if not hook.matcher.namespaces.matches(ns_labels):
                return False
        if not hook.matcher.selects(attributes.new, attributes.old):  # the objectSelector
            return False
        if not hook.config.get("matchConditions"):
            return True
        return await self._conditions_match(invocation, attributes)

    async def _conditions_match(self, invocation: Invocation[Hook], attributes: Attributes) -> bool:
        """Return whether the match conditions of a webhook are all true. Raises Forbidden."""
        from .webhook_conditions import Conditions

        hook = invocation.hook
        cached_hook, conditions = self._compiled_conditions.get(hook.id) or (None, None)
        if conditions is None or cached_hook is not hook:
            conditions = Conditions(hook.config)
            self._compiled_conditions[hook.id] = hook, conditions
        request = await self._admission_request(invocation, attributes)
        are_met = await conditions.are_met(request, attributes, self._settings.authorizers())
        if not are_met:
            self._settings.metrics.count_exclusion(
                (hook.name, self._stage, attributes.verb.upper())
            )
        return are_met

    async def invoke(
        self, invocation: Invocation[Hook], attributes: Attributes, *, audit_index: int
    ) -> Verdict | None:
        """Call a webhook and return its verdict; None if the call failed open.

        `audit_index` numbers the webhook in the audit annotation of such a failure. Raises ApiError
        to reject the request.
        """
        hook = invocation.hook
        metric_labels = (hook.name, self._stage, attributes.verb.upper())
        metrics = self._settings.metrics
        clock = self._settings.clock
        started_s = clock.monotonic_s()
        code = 0
        is_rejected = True
        try:
            verdict = await self._send_review(invocation, attributes)
            self._report_outcome(hook, attributes)
            if not verdict.is_allowed:
                denial = reviews.refusal(hook.name, verdict.status)
                code = denial.http_code
                # "no_error" is Kubernetes' label for a denial, as opposed to a failed call.
                metrics.count_rejection(metric_labels, "no_error", code)
                raise denial
            code = 200
            is_rejected = False
            return verdict
        except _CallError as failure:
            code = failure.code
            text = f'failed calling webhook "{hook.name}": {failure}'
            self._report_outcome(hook, attributes, error=str(failure))
            is_rejected = not hook.may_fail
            if is_rejected:
                metrics.count_rejection(metric_labels, "calling_webhook_error", code)
                raise internal_error(text) from None
            log.warning("webhook call failed", why=text)
            metrics.count_fail_open(hook.name, self._stage)
            self._annotate_failed_open(hook, attributes, audit_index)
            return None
        finally:
            seconds = clock.monotonic_s() - started_s
            metrics.observe_call(metric_labels, seconds, code, is_rejected=is_rejected)

    def _annotate_failed_open(self, hook: Hook, attributes: Attributes, index: int) -> None:
        kind = "mutation" if self._stage == ADMIT else "validating"
        round_number = int(attributes.rounds.is_second)
        key = f"failed-open.{kind}.webhook.admission.k8s.io/round_{round_number}_index_{index}"
        request_notes.annotate(key, hook.name)

    def _report_outcome(self, hook: Hook, attributes: Attributes, error: str = "") -> None:
        """Report a call's outcome, for the Events on the webhook's configuration."""
        prefix = "mutating" if self._stage == ADMIT else "validating"
        outcome = Outcome(
            plural=f"{prefix}webhookconfigurations",
            name=hook.configuration,
            webhook=hook.name,
            kind=attributes.resource.kind,
            namespace=attributes.namespace,
            error=error,
        )
        self._settings.record(outcome)

    async def _send_review(self, invocation: Invocation[Hook], attributes: Attributes) -> Verdict:
        hook = invocation.hook
        if attributes.dry_run and not hook.allows_dry_run:
            raise BadRequest(f'admission webhook "{hook.name}" does not support dry run')
        uid = self._settings.ids.uid()
        try:
            version = reviews.version_of(hook.config)
        except ValueError as error:
            raise _CallError(str(error), BadRequest.http_code) from None
        review = reviews.review(version, uid, await self._admission_request(invocation, attributes))
        config = trees.dict_at(hook.config, "clientConfig")
        try:
            response = await self._settings.webhooks.call(config, review, hook.timeout_s)
        except ApiError as error:
            raise _CallError(f"failed to call webhook: {error}", error.http_code) from None
        try:
            replies.check_echo(response, reviews.KIND)
            verdict = reviews.verdict(version, uid, response, is_mutating=self._stage == ADMIT)
        except ValueError as error:
            raise _CallError(f"received invalid webhook response: {error}") from None
        for key, value in verdict.annotations.items():
            request_notes.annotate(f"{hook.name}/{key}", value)
        for text in verdict.warnings:
            request_notes.warn(text)
        return verdict

    async def convert_object(
        self, obj: Json | None, attributes: Attributes, source: Resource, target: Resource
    ) -> Json | None:
        """Convert a request's object to another version, which may call a conversion webhook."""
        return await run_decision(
            partial(self.converter.convert, obj, attributes.subresource, source, target)
        )

    async def _admission_request(
        self, invocation: Invocation[Hook], attributes: Attributes
    ) -> Json:
        """Build the AdmissionRequest for a webhook."""
        hook_resource = invocation.resource
        subresource = attributes.subresource
        kind_of = self.converter.kind_of
        namespace = attributes.namespace
        if (attributes.resource.group, attributes.resource.plural) == NAMESPACES_GROUP_RESOURCE:
            namespace = attributes.name
        new = await self.convert_object(
            attributes.new, attributes, attributes.resource, hook_resource
        )
        old = await self.convert_object(
            attributes.old, attributes, attributes.resource, hook_resource
        )
        identity = {"name": attributes.name, "namespace": namespace}
        return {
            **reviews.resource_fields(
                hook_resource, kind_of(hook_resource, subresource), subresource
            ),
            **reviews.resource_fields(
                attributes.resource,
                kind_of(attributes.resource, subresource),
                subresource,
                prefix="request",  # requestKind and so on: what the client has sent
            ),
            **{key: value for key, value in identity.items() if value},
            "operation": attributes.verb.upper(),
            "userInfo": reviews.user_info(attributes.user),
            # Go writes some unset fields as null, so webhooks get those nulls here too.
            "object": self.converter.with_nulls(new, subresource, hook_resource),
            "oldObject": self.converter.with_nulls(old, subresource, hook_resource, is_old=True),
            "dryRun": attributes.dry_run,
            "options": _options(attributes),
        }

    async def _namespace(self, attributes: Attributes) -> Json | None:
        """Return the request's stored namespace, with only its labels. Raises NotFound.

        Returns None if the request creates that namespace.
        """
        resource = attributes.resource
        is_namespace = (resource.group, resource.plural) == NAMESPACES_GROUP_RESOURCE
        if is_namespace and attributes.verb == "create":
            return None
        name = attributes.name if is_namespace else attributes.namespace
        entry = await namespace_entry(self._settings.objects, name)
        if entry is None:
            raise errors.not_found(NAMESPACES, name)
        return {"metadata": {"labels": entry.labels}}


def target_of(attributes: Attributes) -> RequestTarget:
    """Return the verb, resource and subresource of a request."""
    return RequestTarget(attributes.verb, attributes.resource, attributes.subresource)


def internal_error(text: str) -> Internal:
    """Return an Internal error with Kubernetes' wording."""
    return Internal(f"Internal error occurred: {text}", details={"causes": [{"message": text}]})


def _options(attributes: Attributes) -> Json | None:
    """Return the request's options as a CreateOptions, UpdateOptions or DeleteOptions."""
    if attributes.verb == "connect":
        return None
    kind = f"{attributes.verb.title()}Options"
    return {"kind": kind, "apiVersion": "meta.k8s.io/v1", **(attributes.options or {})}
