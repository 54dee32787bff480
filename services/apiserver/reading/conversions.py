"""Converts custom resources between versions through a CRD's conversion webhook.

Decision code cannot await: it raises Unconverted and is retried once the webhook's response is
cached. Objects in the watch cache are converted once per version, for all readers and watchers.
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
from ..core.webhooks.outcomes import Outcome, Record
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
        record: Record = lambda outcome: None,
    ) -> None:
        """`report` receives the keys of stored objects that failed conversion, and the reason."""
        self.report = report
        self._webhooks = webhooks
        self._ids = ids
        self._record = record
        self.tasks = tasks
        """Runs conversions for watches, which cannot await."""
        self.in_flight: dict[tuple[Entry, str], asyncio.Event] = {}
        """Conversions in flight, by cache entry and target version; the event is set when done."""

    async def convert(self, missing: Sequence[Unconverted], *, is_list: bool = False) -> None:
        """Convert objects of one CRD to one version with its webhook. Raises Unexplained."""
        crd = missing[0].versions.crd_name
        first = missing[0].obj
        request = first["kind"], trees.text(first, "metadata.namespace")
        outcome = Outcome("customresourcedefinitions", crd, "", *request)
        try:
            await self._call(missing, is_list=is_list)
        except ApiError as error:
            self._record(outcome._replace(error=error.message))
            raise
        self._record(outcome)

    async def _call(self, missing: Sequence[Unconverted], *, is_list: bool) -> None:
        objects = missing[0].versions
        target = missing[0].wanted
        first = missing[0].obj
        webhook = trees.members(objects.conversion, "webhook")
        subject = f"{first['apiVersion']}, Kind={first['kind']}"
        if is_list:
            subject = f"{target}, Kind={objects.list_kind}"
        review = conversion.review(
            [each.obj for each in missing],
            target,
            self._ids.uid(),
            trees.items(webhook, "conversionReviewVersions"),
        )
        try:
            response = await self._webhooks.call(webhook["clientConfig"], review, TIMEOUT_S)
        except ApiError as error:
            raise conversion.failed(subject, error.message) from None
        converted_objects = conversion.converted(review, response, subject, is_list=is_list)
        for each, converted in zip(missing, converted_objects, strict=True):
            objects.cache_response(each.obj, target, converted)


async def ensure_converted(
    entries: Iterable[Entry], served: ResourceType, *, is_list: bool = True
) -> None:
    """Ensure that cache entries have been converted to the served version."""
    if not isinstance(served, CustomResource) or not served.definition.uses_webhook:
        return
    waiting = list(entries)
    while missing := _missing(waiting, served):
        converter = missing[0][1].converter
        idle = [each for each in missing if (each[0], served.form) not in converter.in_flight]
        if not idle:
            await converter.in_flight[missing[0][0], served.form].wait()
            continue
        sizes = accumulate(len(entry.raw) for entry, _ in idle[:RESPONSES_MAX])
        count = max(1, sum(size <= REVIEW_BYTES for size in sizes))
        await _convert(idle[:count], served, is_list=is_list)
        waiting = [entry for entry, _ in missing]


def _missing(entries: Iterable[Entry], served: CustomResource) -> list[tuple[Entry, Unconverted]]:
    missing = []
    for entry in entries:
        try:
            versions.json_of(entry, served)
        except Unconverted as found:
            missing.append((entry, found))
    return missing


async def _convert(
    missing: list[tuple[Entry, Unconverted]], served: CustomResource, *, is_list: bool
) -> None:
    """Convert entries that have no conversion in flight yet."""
    converter = missing[0][1].converter
    done = asyncio.Event()
    pending = [(entry, served.form) for entry, _ in missing]
    converter.in_flight.update(dict.fromkeys(pending, done))
    try:
        await converter.convert([obj for _, obj in missing], is_list=is_list)
        for entry, _ in missing:
            versions.json_of(entry, served)  # caches the result
    except ApiError as error:
        keys = [entry.key for entry, _ in missing]
        converter.report(served.resource, keys, error.message)
        error.details["causes"] = [
            {"reason": "UnexpectedServerResponse", "field": key, "message": "conversion failed"}
            for key in keys[:KEYS_SHOWN_MAX]
        ]
        raise
    finally:
        for position in pending:
            del converter.in_flight[position]
        done.set()
