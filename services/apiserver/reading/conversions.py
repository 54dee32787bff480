"""Converts custom resources between versions through a CRD's conversion webhook.

`core/custom/versions.py` asks for a conversion by raising `Unconverted`. Objects in the watch cache
are converted once per version, for all readers and watchers.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from itertools import accumulate
from typing import Final, Protocol

from pybernetes.component.ids import Ids
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from ..core import trees
from ..core.custom import conversion
from ..core.custom.kind import CustomResource
from ..core.custom.versions import RESPONSES_MAX, Unconverted
from ..core.watching.entry import Entry
from ..core.watching.unreadable import KEYS_SHOWN_MAX
from ..core.webhooks.outcomes import Outcome, OutcomeRecorder
from ..core.writing import versions

TIMEOUT_S: Final = 30.0
"""Webhook timeout, as in Kubernetes."""

REVIEW_BYTES: Final = 8 << 20
"""Maximum total size of the objects in one ConversionReview, to bound the response size."""


class Webhooks(Protocol):
    """The webhook client."""

    async def call(self, client_config: Json, body: Json, timeout_s: float) -> Json:
        """Post JSON to a webhook and return its JSON response. Raises ApiError."""
        ...


class Conversions:
    """Calls the conversion webhooks of CRDs."""

    def __init__(
        self,
        webhooks: Webhooks,
        ids: Ids,
        tasks: asyncio.TaskGroup,
        report: Callable[[Resource, Sequence[str], str], None] = lambda resource, keys, why: None,
        record: OutcomeRecorder = lambda outcome: None,
    ) -> None:
        """`report` receives the keys of stored objects that failed conversion, and the reason.

        `record` receives the outcome of every webhook call.
        """
        self.report = report
        self._webhooks = webhooks
        self._ids = ids
        self._record_outcome = record
        self.tasks = tasks
        """The task group in which watches start conversions, because they cannot await them."""
        self.in_flight: dict[tuple[Entry, str], asyncio.Event] = {}
        """Conversions in flight, by cache entry and target version; the event is set when done."""

    async def convert(self, missing: Sequence[Unconverted], *, is_list: bool = False) -> None:
        """Convert objects of one CRD to one version, and record the outcome. Raises ApiError."""
        crd_name = missing[0].versions.crd_name
        first_object = missing[0].obj
        namespace = trees.text_at(first_object, "metadata.namespace")
        outcome = Outcome(
            plural="customresourcedefinitions",
            name=crd_name,
            webhook="",
            kind=first_object["kind"],
            namespace=namespace,
        )
        try:
            await self._send_review(missing, is_list=is_list)
        except ApiError as error:
            self._record_outcome(outcome._replace(error=error.message))
            raise
        self._record_outcome(outcome)

    async def _send_review(self, missing: Sequence[Unconverted], *, is_list: bool) -> None:
        """Send one ConversionReview, and cache the objects of its response."""
        crd_versions = missing[0].versions
        target_version = missing[0].wanted
        first_object = missing[0].obj
        webhook = trees.dict_at(crd_versions.conversion, "webhook")
        subject = f"{first_object['apiVersion']}, Kind={first_object['kind']}"
        if is_list:
            subject = f"{target_version}, Kind={crd_versions.list_kind}"
        review = conversion.review(
            [unconverted.obj for unconverted in missing],
            target_version,
            self._ids.uid(),
            trees.list_at(webhook, "conversionReviewVersions"),
        )
        try:
            response = await self._webhooks.call(webhook["clientConfig"], review, TIMEOUT_S)
        except ApiError as error:
            raise conversion.failed(subject, error.message) from None
        conversion.check_echo(response, subject)
        converted_objects = conversion.converted(review, response, subject, is_list=is_list)
        for unconverted, converted in zip(missing, converted_objects, strict=True):
            crd_versions.cache_response(unconverted.obj, target_version, converted)


async def ensure_converted(
    entries: Iterable[Entry], served: ResourceType, *, is_list: bool = True
) -> None:
    """Ensure that cache entries have been converted to the served version."""
    if not isinstance(served, CustomResource) or not served.definition.uses_webhook:
        return
    remaining = list(entries)
    while missing := _find_unconverted(remaining, served):
        first_entry, first_unconverted = missing[0]
        converter = first_unconverted.converter
        not_in_flight = [
            (entry, unconverted)
            for entry, unconverted in missing
            if (entry, served.form) not in converter.in_flight
        ]
        if not not_in_flight:  # other requests are converting all of them
            await converter.in_flight[first_entry, served.form].wait()
            continue
        # One review takes as many objects as fit its limits, and at least one.
        running_totals = accumulate(len(entry.raw) for entry, _ in not_in_flight[:RESPONSES_MAX])
        batch_size = max(1, sum(total <= REVIEW_BYTES for total in running_totals))
        await _convert_entries(not_in_flight[:batch_size], served, is_list=is_list)
        remaining = [entry for entry, _ in missing]


def raise_if_unconverted(entry: Entry, served: CustomResource) -> None:
    """Raise Unconverted if an entry still needs the webhook to be read in the served version."""
    versions.json_of(entry, served)


def _find_unconverted(
    entries: Iterable[Entry], served: CustomResource
) -> list[tuple[Entry, Unconverted]]:
    """Return the entries that still need the webhook, each with the conversion that it needs."""
    missing = []
    for entry in entries:
        try:
            raise_if_unconverted(entry, served)
        except Unconverted as unconverted:
            missing.append((entry, unconverted))
    return missing


async def _convert_entries(
    missing: list[tuple[Entry, Unconverted]], served: CustomResource, *, is_list: bool
) -> None:
    """Convert entries that have no conversion in flight yet."""
    _, first_unconverted = missing[0]
    converter = first_unconverted.converter
    done = asyncio.Event()
    in_flight_keys = [(entry, served.form) for entry, _ in missing]
    converter.in_flight.update(dict.fromkeys(in_flight_keys, done))
    try:
        await converter.convert([unconverted for _, unconverted in missing], is_list=is_list)
        for entry, _ in missing:
            versions.json_of(entry, served)  # caches the result
    except ApiError as error:
        store_keys = [entry.key for entry, _ in missing]
        converter.report(served.resource, store_keys, error.message)
        error.details["causes"] = [
            {"reason": "UnexpectedServerResponse", "field": key, "message": "conversion failed"}
            for key in store_keys[:KEYS_SHOWN_MAX]
        ]
        raise
    finally:
        for in_flight_key in in_flight_keys:
            del converter.in_flight[in_flight_key]
        done.set()
