"""The MutatingAdmissionWebhook and ValidatingAdmissionWebhook admission plugins.

The modules that parse and call webhooks are imported only once one is configured.
"""

import asyncio
from collections.abc import Iterable, Sequence
from functools import cached_property
from time import monotonic
from typing import TYPE_CHECKING

import orjson

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.patch import apply_json_patch
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import opaque_patches

from ..core import request_notes, trees
from ..core.admission.matching import RequestTarget
from ..wire.decode import FieldValidation, normalised
from ..writing.admission_chain import Attributes
from .summary import CachedSummary
from .webhook_settings import WebhookSettings

if TYPE_CHECKING:
    from ..core.admission.invocations import Invocation
    from ..core.webhooks.hooks import Hook, Hooks
    from ..core.webhooks.reviews import Verdict
    from .webhook_calls import WebhookCalls

_GROUP = "admissionregistration.k8s.io"
_VERSION = "v1"
MUTATING = Resource(
    _GROUP,
    _VERSION,
    "MutatingWebhookConfiguration",
    "mutatingwebhookconfigurations",
    namespaced=False,
)
VALIDATING = Resource(
    _GROUP,
    _VERSION,
    "ValidatingWebhookConfiguration",
    "validatingwebhookconfigurations",
    namespaced=False,
)
_AUDIT_ANNOTATION_PREFIX = "mutation.webhook.admission.k8s.io/"


class _Webhooks:
    """Base class of both webhook plugins."""

    def __init__(
        self, settings: WebhookSettings, configuration_resource: Resource, stage: str
    ) -> None:
        """`stage` labels the plugin's metrics."""
        self._settings = settings
        self._stage = stage
        self._configuration_cache = settings.objects.of(configuration_resource)
        self._cached_hooks = CachedSummary(
            settings.objects,
            configuration_resource,
            compute=self._load_hooks,
            manifests=settings.manifests,
        )
        # When a CRD changes, the webhooks may match other versions of its resource.
        crd_listeners = settings.resources.custom.listeners
        crd_listeners.append(lambda before, after: self._cached_hooks.invalidate())

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether the rules of any webhook match such requests."""
        return bool(self._invocations(RequestTarget(verb, resource, subresource)))

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: a webhook's response may differ each time."""

    @cached_property
    def _calls(self) -> "WebhookCalls":
        from .webhook_calls import WebhookCalls

        calls = WebhookCalls(self._settings, self._stage)
        self._configuration_cache.listen(calls.drop_compiled_conditions)
        return calls

    def _load_hooks(self, configurations: Iterable[Json]) -> "Hooks | None":
        """Return the configurations' webhooks, if any, and drop the metrics of deleted ones."""
        current = list(configurations)
        names = {hook["name"] for config in current for hook in trees.list_at(config, "webhooks")}
        self._settings.metrics.keep_only(self._stage, names)
        if not current:
            return None
        from ..core.webhooks.hooks import Hooks

        return Hooks(current)

    def _invocations(self, target: RequestTarget) -> "Sequence[Invocation[Hook]]":
        hooks = self._cached_hooks.get()
        if hooks is None:
            return ()
        # With `matchPolicy: Equivalent`, a rule also matches the other versions of its resource.
        return hooks.invocations(target, self._calls.converter.equivalents)


class MutatingWebhooks(_Webhooks):
    """Calls the mutating webhooks in order and applies their patches."""

    name = "MutatingAdmissionWebhook"

    def __init__(self, settings: WebhookSettings) -> None:
        super().__init__(settings, MUTATING, stage="admit")

    async def admit(self, attributes: Attributes) -> None:
        """Call the webhooks, and raise the ApiError of the first that rejects the request or fails.

        If any of them changes the object, the admission chain calls this method a second time. A
        webhook is then due again only if it has `reinvocationPolicy: IfNeeded`, and the object has
        changed since its first call.
        """
        is_second_round = attributes.rounds.is_second
        reinvocations = attributes.rounds.of(self.name)
        reinvocations.begin(attributes.new, is_second=is_second_round)
        target = RequestTarget(attributes.verb, attributes.resource, attributes.subresource)
        for invocation in self._invocations(target):
            hook = invocation.hook
            if is_second_round and not reinvocations.is_due(hook.id):
                continue
            if not await self._calls.matches_request(invocation, attributes):
                continue
            with request_notes.waiting(monotonic):  # not the API server's latency
                verdict = await self._calls.invoke(invocation, attributes, audit_index=hook.index)
            has_changed = False
            if verdict is not None:  # None if the call failed, with `failurePolicy: Ignore`
                has_changed = await self._apply_patch(invocation, attributes, verdict)
            if has_changed:
                attributes.rounds.needs_reinvocation = True
            reinvocations.record_invocation(
                hook.id, is_reinvocable=hook.is_reinvocable, has_changed=has_changed
            )
            audit_annotation = {
                "configuration": hook.configuration,
                "webhook": hook.name,
                "mutated": has_changed,
            }
            key = f"{_AUDIT_ANNOTATION_PREFIX}round_{int(is_second_round)}_index_{hook.index}"
            request_notes.annotate(key, orjson.dumps(audit_annotation).decode())
        reinvocations.end(attributes.new)

    async def _apply_patch(
        self, invocation: "Invocation[Hook]", attributes: Attributes, verdict: "Verdict"
    ) -> bool:
        """Apply a webhook's patch in place and return whether the object changed."""
        from .webhook_calls import internal_error

        if not verdict.patch:
            return False
        name = invocation.hook.name
        hook_resource = invocation.resource
        new = attributes.new
        if new is None:
            raise internal_error(
                f'admission webhook "{name}" attempted to modify the object, '
                "which is not supported for this operation"
            )
        calls = self._calls
        # The patch refers to the object as the webhook got it: in its API version, and with nulls.
        sent_tree = await calls.convert_object(new, attributes, attributes.resource, hook_resource)
        sent_tree = calls.converter.with_nulls(sent_tree, attributes.subresource, hook_resource)
        try:
            patched = apply_json_patch(sent_tree, verdict.patch)
            schema = calls.converter.type_of(hook_resource, attributes.subresource)
            tree: Json = opaque_patches.copy_of_patched(schema, patched)
            tree = normalised(tree, schema, FieldValidation.IGNORE).tree
        except ApiError as error:
            raise internal_error(error.message) from None
        new_tree = await calls.convert_object(tree, attributes, hook_resource, attributes.resource)
        assert new_tree is not None
        if equal(new_tree, new):
            return False
        new.clear()
        new.update(new_tree)
        return True


class ValidatingWebhooks(_Webhooks):
    """Calls the validating webhooks concurrently."""

    name = "ValidatingAdmissionWebhook"

    def __init__(self, settings: WebhookSettings) -> None:
        super().__init__(settings, VALIDATING, stage="validating")

    async def validate(self, attributes: Attributes) -> None:
        """Raise the ApiError of a webhook that rejects the request or fails."""
        target = RequestTarget(attributes.verb, attributes.resource, attributes.subresource)
        matching = [
            invocation
            for invocation in self._invocations(target)
            if await self._calls.matches_request(invocation, attributes)
        ]
        if not matching:
            return
        with request_notes.waiting(monotonic):
            # Unlike for mutating webhooks, the audit index counts only those that match.
            async with asyncio.TaskGroup() as tasks:
                call_tasks = [
                    tasks.create_task(
                        self._call_webhook(invocation, attributes, audit_index=position),
                        name="webhook",
                    )
                    for position, invocation in enumerate(matching)
                ]
        for task in call_tasks:
            if (denial := task.result()) is not None:
                raise denial

    async def _call_webhook(
        self, invocation: "Invocation[Hook]", attributes: Attributes, *, audit_index: int
    ) -> ApiError | None:
        """Call a webhook and return its error, if any. Raising it would cancel the other calls."""
        try:
            await self._calls.invoke(invocation, attributes, audit_index=audit_index)
        except ApiError as error:
            return error
        return None
