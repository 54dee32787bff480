"""The MutatingAdmissionWebhook and ValidatingAdmissionWebhook admission plugins.

The matching resources are computed when a configuration changes, so requests that no webhook
matches skip these plugins.

`Attributes` describes the request under admission. An `Invocation` is a webhook whose rules match
it, with the API version in which that webhook wants the object. A `Verdict` is its response.
"""

from collections.abc import Iterable, Sequence
from time import monotonic
from typing import TYPE_CHECKING

import orjson

from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.patch import apply_json_patch
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.cached import cached_property
from pybernetes.tasks import TaskGroup

from ..core import request_notes, trees
from ..core.admission.matching import RequestTarget
from ..wire.decode import FieldValidation, normalised
from ..writing.admission_chain import Attributes
from .summary import Summary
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
_ANNOTATION = "mutation.webhook.admission.k8s.io/"


class _Webhooks:
    """Base class of both webhook plugins. `stage` labels the plugin's metrics."""

    def __init__(self, settings: WebhookSettings, configurations: Resource, stage: str) -> None:
        self._settings = settings
        self._stage = stage
        self._configurations = settings.objects.of(configurations)
        self._hooks = Summary(settings.objects, configurations, self._read, settings.manifests)
        """Caches the result of `_read` until a configuration changes or `forget` is called."""
        # When a CRD changes, the webhooks may match other versions of its resource.
        settings.resources.custom.listeners.append(lambda before, after: self._hooks.forget())

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether the rules of any webhook match such requests."""
        return bool(self._invocations(RequestTarget(verb, resource, subresource)))

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: a webhook's response may differ each time."""

    @cached_property
    def _calls(self) -> "WebhookCalls":
        from .webhook_calls import WebhookCalls

        calls = WebhookCalls(self._settings, self._stage)
        self._configurations.listen(calls.forget)  # a change drops the compiled match conditions
        return calls

    def _read(self, configurations: Iterable[Json]) -> "Hooks | None":
        """Return the configurations' webhooks, if any, and drop the metrics of deleted ones."""
        current = list(configurations)
        names = {hook["name"] for config in current for hook in trees.items(config, "webhooks")}
        self._settings.metrics.keep_only(self._stage, names)
        if not current:
            return None
        from ..core.webhooks.hooks import Hooks

        return Hooks(current)

    def _invocations(self, target: RequestTarget) -> "Sequence[Invocation[Hook]]":
        hooks = self._hooks.get()
        # `equivalents` finds a resource's other versions, for `matchPolicy: Equivalent`.
        return () if hooks is None else hooks.invocations(target, self._calls.views.equivalents)


class MutatingWebhooks(_Webhooks):
    """Calls the mutating webhooks in order and applies their patches."""

    name = "MutatingAdmissionWebhook"

    def __init__(self, settings: WebhookSettings) -> None:
        super().__init__(settings, MUTATING, "admit")

    async def admit(self, attributes: Attributes) -> None:
        """Call the webhooks, and raise the ApiError of the first that rejects the request or fails.

        If any of them changes the object, admission runs a second round. That calls only the
        webhooks with `reinvocationPolicy: IfNeeded` after whose call the object has changed.
        """
        rounds = attributes.rounds
        state = rounds.of(self.name)  # tracks which webhooks are due in the second round
        state.begin(attributes.new, is_second=rounds.is_second)
        target = RequestTarget(attributes.verb, attributes.resource, attributes.subresource)
        for invocation in self._invocations(target):
            hook = invocation.hook
            if rounds.is_second and not state.is_due(hook.id):
                continue
            if not await self._calls.matches_request(invocation, attributes):
                continue
            with request_notes.waiting(monotonic):  # this time is not the API server's latency
                verdict = await self._calls.invoke(invocation, attributes, hook.index)
            has_changed = False
            if verdict is not None:  # None if the call failed, with `failurePolicy: Ignore`
                has_changed = await self._apply_patch(invocation, attributes, verdict)
            if has_changed:
                rounds.needs_reinvocation = True
            state.record_invocation(
                hook.id, is_reinvocable=hook.is_reinvocable, has_changed=has_changed
            )
            annotation = {
                "configuration": hook.configuration,
                "webhook": hook.name,
                "mutated": has_changed,
            }
            key = f"{_ANNOTATION}round_{int(rounds.is_second)}_index_{hook.index}"
            request_notes.annotate(key, orjson.dumps(annotation).decode())
        state.end(attributes.new)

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
        before = await calls.convert_object(new, attributes, attributes.resource, hook_resource)
        before = calls.views.with_nulls(before, attributes.subresource, hook_resource)
        try:
            patched = apply_json_patch(before, verdict.patch)
            tree: Json = orjson.loads(orjson.dumps(patched))  # a deep copy
            type_ = calls.views.type_of(hook_resource, attributes.subresource)
            tree = normalised(tree, type_, FieldValidation.IGNORE).tree
        except ApiError as error:
            raise internal_error(error.message) from None
        after = await calls.convert_object(tree, attributes, hook_resource, attributes.resource)
        assert after is not None
        if equal(after, new):
            return False
        new.clear()
        new.update(after)
        return True


class ValidatingWebhooks(_Webhooks):
    """Calls the validating webhooks concurrently."""

    name = "ValidatingAdmissionWebhook"

    def __init__(self, settings: WebhookSettings) -> None:
        super().__init__(settings, VALIDATING, "validating")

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
            async with TaskGroup() as tasks:
                calls = [
                    tasks.create_task(
                        self._call_webhook(invocation, attributes, index), name="webhook"
                    )
                    for index, invocation in enumerate(matching)
                ]
        for task in calls:
            if (denial := task.result()) is not None:
                raise denial

    async def _call_webhook(
        self, invocation: "Invocation[Hook]", attributes: Attributes, index: int
    ) -> ApiError | None:
        """Call a webhook and return its error, if any. Raising it would cancel the other calls."""
        try:
            await self._calls.invoke(invocation, attributes, index)
        except ApiError as error:
            return error
        return None
