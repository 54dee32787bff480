"""Checks the availability of extension API servers, and fetches their discovery.

Each server is checked periodically and when its APIService, Service or endpoints change. This
module is imported when the first one is registered.

Source: Kubernetes staging/src/k8s.io/kube-aggregator/pkg/controllers/status/remote.
"""

import asyncio
from dataclasses import replace
from typing import Final

import orjson

from pybernetes.formats.go_json import unmarshal
from pybernetes.logs import get_logger
from pybernetes.machinery import labels, well_known
from pybernetes.machinery.errors import ApiError, Unavailable
from pybernetes.machinery.resource import Json
from pybernetes.primitives.backoff import delay_s
from pybernetes.primitives.dataclass import dataclass

from ...backends.webhooks.calls import JSON_TYPE, SERVICES, SLICES
from ...backends.webhooks.identity import Identity
from ...core import trees
from ...core.aggregation import conditions, descriptions
from ...core.aggregation.conditions import Condition
from ...core.aggregation.descriptions import GroupVersionDiscovery
from ...core.watching.selection import Selection
from ...storage import paths
from ...writing.registry import Options
from .local_services import API_SERVICES
from .parts import Parts

REQUEST_TIMEOUT_S: Final = 5.0
CHECK_INTERVAL_S: Final = 30.0
"""Interval of checks when nothing has changed, since networks can fail silently."""
SWAGGER_TTL_S: Final = 60.0
"""How long an OpenAPI v2 document is cached."""
DEBOUNCE_S: Final = 0.02
"""Debounce interval for changes."""
RETRY_INITIAL_S: Final = 0.2
IDENTITY_HEADERS: Final = (
    ("X-Remote-User", "system:kube-aggregator"),
    ("X-Remote-Group", "system:masters"),
)

log = get_logger("aggregation")

CheckInputs = tuple[object, ...]
"""The inputs of an availability check, compared to detect changes."""


@dataclass(slots=True)
class _CheckState:
    """The check state of one extension API server."""

    inputs: CheckInputs
    due_s: float
    """When the next check is due."""
    failures: int = 0


class ExtensionServers:
    """Maintains the `Available` condition of APIServices, and updates discovery."""

    def __init__(self, parts: Parts) -> None:
        self._registry = parts.registry
        self._caches = parts.caches
        self._webhooks = parts.webhooks
        self._clock = parts.clock
        self._rng = parts.rng
        self._tls = parts.tls
        self._outage_counts = parts.outages
        """How often each APIService has become unavailable, by its name and the reason."""
        self._update_discovery = parts.documents.describe
        # The API server calls this to include the extension servers in its own OpenAPI v2 document.
        parts.documents.swaggers = self.swaggers
        resource_path = (API_SERVICES.group, API_SERVICES.version, API_SERVICES.plural)
        self._apiservice_resource = parts.resources.find(*resource_path)
        self._check_states: dict[str, _CheckState] = {}
        self._discoveries: dict[str, GroupVersionDiscovery] = {}
        self._swaggers: dict[str, tuple[float, Json]] = {}
        """The fetch time and content of each server's /openapi/v2, which few clients ask for."""
        self._wake = asyncio.Event()
        self._wake.set()
        self._caches.of(API_SERVICES).listen(self._wake.set)
        for resource in (SERVICES, SLICES):
            self._caches.of(resource).listen(self._on_service_change)

    async def run(self) -> None:
        """Check the servers that are due, until cancelled."""
        while True:
            now_s = self._clock.monotonic_s()
            wait_s = min(
                (state.due_s - now_s for state in self._check_states.values()),
                default=CHECK_INTERVAL_S,
            )
            try:
                async with asyncio.timeout(max(wait_s, DEBOUNCE_S)):
                    await self._wake.wait()
            except TimeoutError:
                pass
            self._wake.clear()
            await self._check_due()
            await asyncio.sleep(DEBOUNCE_S)

    async def swaggers(self) -> dict[str, Json]:
        """Return the OpenAPI v2 document of each available server, by `apis/GROUP/VERSION`."""
        documents = {}
        now_s = self._clock.monotonic_s()
        for name, discovery in list(self._discoveries.items()):
            entry = self._caches.of(API_SERVICES).get(paths.key(API_SERVICES, "", name))
            if entry is None or not discovery.is_current:
                continue
            # A document that was never fetched counts as expired.
            fetched_s, document = self._swaggers.get(name, (-SWAGGER_TTL_S, {}))
            if now_s - fetched_s >= SWAGGER_TTL_S:
                spec = trees.dict_at(entry.tree(), "spec")
                document = await self._get_json_or_empty(spec, "/openapi/v2", descriptions.SWAGGER)
                self._swaggers[name] = now_s, document
            if document:
                documents[discovery.root] = document
        return documents

    def _on_service_change(self) -> None:
        """Wake the loop after a Service changed, since it may back an APIService."""
        if self._check_states:
            self._wake.set()

    async def _check_due(self) -> None:
        """Forget the deleted APIServices, and check those that have changed or are due."""
        entries = self._caches.of(API_SERVICES).select(paths.prefix(API_SERVICES), Selection())
        remote_apiservices = {}
        for entry in entries:
            apiservice = entry.tree()
            if trees.at(apiservice, "spec.service") is not None:
                remote_apiservices[entry.name] = apiservice
        for name in [name for name in self._check_states if name not in remote_apiservices]:
            del self._check_states[name]
            self._discoveries.pop(name, None)
            self._swaggers.pop(name, None)
            self._update_discovery(name, None)
        for name, reason in list(self._outage_counts):
            if name not in remote_apiservices:
                del self._outage_counts[name, reason]
        now_s = self._clock.monotonic_s()
        async with asyncio.TaskGroup() as tasks:
            for name, apiservice in remote_apiservices.items():
                inputs = self._check_inputs(apiservice)
                state = self._check_states.get(name)
                is_due = state is None or state.inputs != inputs or state.due_s <= now_s
                if is_due or self._has_wrong_condition(apiservice):
                    # The backoff starts over when the inputs change.
                    failures = state.failures if state is not None and state.inputs == inputs else 0
                    self._check_states[name] = _CheckState(
                        inputs, due_s=now_s + CHECK_INTERVAL_S, failures=failures
                    )
                    tasks.create_task(self._check(name, apiservice), name=f"check-{name}")

    def _service_and_slices(self, apiservice: Json) -> tuple[Json | None, list[Json]]:
        """Return the service and its EndpointSlices."""
        reference = trees.dict_at(apiservice, "spec.service")
        namespace = reference["namespace"]
        name = reference["name"]
        service = self._caches.of(SERVICES).get(paths.key(SERVICES, namespace, name))
        selection = Selection(namespace, by_labels=labels.from_map({well_known.SERVICE_NAME: name}))
        prefix = paths.collection(SLICES, namespace)
        slices = self._caches.of(SLICES).select(prefix, selection)
        return None if service is None else service.tree(), [entry.tree() for entry in slices]

    def _has_wrong_condition(self, apiservice: Json) -> bool:
        """Return whether the stored condition is missing, or contradicts the Service's state.

        Someone else may have overwritten it, so the server must be checked again.
        """
        reference = trees.dict_at(apiservice, "spec.service")
        failure = conditions.check_service(reference, *self._service_and_slices(apiservice))
        if failure is None:
            return not trees.list_at(apiservice, "status.conditions")
        return conditions.with_condition(apiservice, failure, self._clock.now()) is not None

    def _check_inputs(self, apiservice: Json) -> CheckInputs:
        service, slices = self._service_and_slices(apiservice)
        versions = [trees.text_at(tree, "metadata.resourceVersion") for tree in slices]
        resource_version = trees.text_at(service, "metadata.resourceVersion")
        return (orjson.dumps(trees.dict_at(apiservice, "spec")), resource_version, *versions)

    async def _check(self, name: str, apiservice: Json) -> None:
        """Check one server and record its availability.

        Kubernetes: `AvailableConditionController`.
        """
        spec = trees.dict_at(apiservice, "spec")
        condition = conditions.check_service(spec["service"], *self._service_and_slices(apiservice))
        old_discovery = self._discoveries.get(name)
        discovery = GroupVersionDiscovery(
            group=spec.get("group") or "",
            version=spec["version"],
            group_priority=spec["groupPriorityMinimum"],
            version_priority=spec["versionPriority"],
        )
        if (
            old_discovery is not None
        ):  # if the check fails, the old discovery stays, marked as stale
            discovery = replace(
                discovery, resources=old_discovery.resources, openapi=old_discovery.openapi
            )
        if condition is None:  # the Service and its endpoints are in order, so ask the server
            try:
                discovery = await self._discover(spec, discovery)
                condition = conditions.PASSED
            except ApiError as error:
                condition = conditions.discovery_failed(error.message)
        if discovery != old_discovery:
            self._discoveries[name] = discovery
            self._update_discovery(name, discovery)
        state = self._check_states.get(name)
        if state is not None and condition.status != "True":
            state.failures += 1
            wait_s = delay_s(
                state.failures, initial_s=RETRY_INITIAL_S, max_s=CHECK_INTERVAL_S, rng=self._rng
            )
            state.due_s = self._clock.monotonic_s() + wait_s
        await self._write_condition(name, condition)

    async def _discover(
        self, spec: Json, discovery: GroupVersionDiscovery
    ) -> GroupVersionDiscovery:
        """Fetch a server's discovery information for one version. Raises ApiError."""
        resource_list = await self._get(spec, f"/{discovery.root}", JSON_TYPE)
        group_list = await self._get_json_or_empty(
            spec, "/apis", descriptions.GROUP_LIST, descriptions.ACCEPT
        )
        openapi_index = await self._get_json_or_empty(
            spec, "/openapi/v3", descriptions.OPENAPI_INDEX
        )
        discovery = replace(
            discovery, openapi=descriptions.openapi_url_of(openapi_index, discovery.root)
        )
        try:
            if group_list.get("kind") == descriptions.AGGREGATED:
                resources = descriptions.resources_from_aggregated(
                    group_list, discovery.group, discovery.version
                )
            else:
                resources = descriptions.resources_from_legacy(orjson.loads(resource_list))
        except ValueError as error:  # the server is available, but its discovery is stale
            log.warning("invalid discovery document", path=discovery.root, why=str(error))
            return discovery
        return replace(discovery, resources=resources, is_current=True)

    async def _get_json_or_empty(
        self, spec: Json, path: str, shape: object, accept: str = JSON_TYPE
    ) -> Json:
        """Fetch a JSON document; return {} if the server has none, or an invalid one.

        `shape` describes the fields to keep and their types.
        """
        try:
            document: Json = unmarshal(orjson.loads(await self._get(spec, path, accept)), shape)
        except ApiError, ValueError:
            return {}
        return document

    async def _get(self, spec: Json, path: str, accept: str) -> bytes:
        """GET a path from the server of an APIService's `spec`. Raises Unavailable.

        The webhook client makes the request, since webhooks are reached through Services too.
        """
        config = {"service": spec["service"], "caBundle": spec.get("caBundle")}
        identity = Identity(
            cert=None if self._tls is None else self._tls.cert,
            key=None if self._tls is None else self._tls.key,
            skips_verification=bool(spec.get("insecureSkipTLSVerify")),
            headers=IDENTITY_HEADERS,
        )
        service = spec["service"]
        port = service.get("port") or conditions.HTTPS_PORT
        url = f"https://{service['name']}.{service['namespace']}.svc:{port}{path}"
        try:
            response = await self._webhooks.get(config, path, accept, REQUEST_TIMEOUT_S, identity)
            if not 200 <= response.status < 300:
                raise Unavailable(f"bad status from {url}: {response.status}")
        except ApiError as error:
            raise Unavailable(f"failing or missing response from {url}: {error}") from None
        return response.body

    async def _write_condition(self, name: str, condition: Condition) -> None:
        """Write a condition to an APIService, unless it is unchanged."""
        entry = self._caches.of(API_SERVICES).get(paths.key(API_SERVICES, "", name))
        if entry is None:
            return
        was_available = conditions.is_available(entry.tree())
        tree = conditions.with_condition(entry.tree(), condition, self._clock.now())
        if tree is None:
            return
        try:
            await self._registry.update(
                self._apiservice_resource, "", name, tree, Options(), subresource="status"
            )
        except ApiError as error:  # a concurrent write wakes the loop again
            log.info("cannot update the APIService condition", name=name, why=error.message)
        else:
            if was_available and condition.status != "True":
                self._outage_counts[name, condition.reason] += 1
            log.info(
                "APIService availability changed",
                name=name,
                status=condition.status,
                why=condition.message,
            )
