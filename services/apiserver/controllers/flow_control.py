"""Maintains the default FlowSchemas and priority levels, and applies all that exist.

Source: Kubernetes pkg/registry/flowcontrol/ensurer, and
staging/src/k8s.io/apiserver/pkg/util/flowcontrol/apf_controller.go.
"""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing, suppress
from typing import Final

from pybernetes.component.clock import Clock
from pybernetes.logs import get_logger
from pybernetes.machinery import timestamps
from pybernetes.machinery.errors import AlreadyExists, ApiError, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.schema.scheme import ResourceType

from ..core import trees
from ..core.flow_control.defaults import LEVELS, MANDATORY, SCHEMAS, reconciled
from ..core.served_resources import ServedResources
from ..core.watching.selection import Selection
from ..filters.flow_control import FlowControl
from ..reading.watches import Watches
from ..reading.watching import WatchOptions
from ..storage.cache import Caches
from ..writing.registry import Options, Registry
from .bootstrap import complete_object
from .housekeeping import RETRY_S, reconcile_on_wake

GROUP: Final = "flowcontrol.apiserver.k8s.io"
MANAGER: Final = "api-priority-and-fairness-config-producer-v1"
STATUS_MANAGER: Final = "api-priority-and-fairness-config-consumer-v1"
START_DELAY_S: Final = 1.0
"""Startup delay, to leave CPU to the starting cluster; the built-in defaults apply meanwhile."""
RESTORE_INTERVAL_S: Final = 60.0
"""Minimum interval between restores of a default, which may differ between server versions."""

log = get_logger("flow-control")


class ConfigController:
    """Reconciles FlowSchemas and PriorityLevelConfigurations whenever one changes."""

    def __init__(
        self,
        control: FlowControl,
        resources: ServedResources,
        registry: Registry,
        caches: Caches,
        watches: Watches,
        clock: Clock,
    ) -> None:
        self._flow_control = control
        self._level_type = resources.find(GROUP, "v1", "prioritylevelconfigurations")
        self._schema_type = resources.find(GROUP, "v1", "flowschemas")
        self._registry = registry
        self._caches = caches
        self._watches = watches
        self._clock = clock
        self._changed = asyncio.Event()
        self._next_restore_s: dict[tuple[str, str], float] = {}
        """When each default may be restored again, by its resource's plural and its name."""
        self._restore_timers: dict[tuple[str, str], asyncio.TimerHandle] = {}
        """The timers that trigger a reconcile at those times."""

    async def run(self) -> None:
        """Reconcile until cancelled."""
        await asyncio.sleep(START_DELAY_S)
        async with asyncio.TaskGroup() as tasks:
            for resource_type in (self._level_type, self._schema_type):
                tasks.create_task(self._wake_on_changes(resource_type), name="flow-control")
            await reconcile_on_wake("flow-control", self._changed, self.reconcile)

    async def reconcile(self) -> None:
        """Reconcile all objects once. Raises ApiError."""
        levels = await self._ensure_defaults(self._level_type, LEVELS)
        schemas = await self._ensure_defaults(self._schema_type, SCHEMAS)
        # Put the objects into effect only once the mandatory `exempt` and `catch-all` exist.
        has_mandatory = MANDATORY.issubset(levels) and MANDATORY.issubset(schemas)
        if has_mandatory:
            valid_schemas = [schema for schema in schemas.values() if _level_of(schema) in levels]
            self._flow_control.use(valid_schemas, levels.values())
        for name, schema in schemas.items():
            with suppress(NotFound):
                await self._set_dangling(name, schema, is_dangling=_level_of(schema) not in levels)

    async def _wake_on_changes(self, resource_type: ResourceType) -> None:
        """Wake the reconciler whenever an object of a resource changes."""
        while True:
            self._changed.set()
            try:
                watch = await self._watches.open(resource_type, Selection(), WatchOptions())
                async with aclosing(watch.batches()) as batches:
                    async for _ in batches:
                        self._changed.set()
            except ApiError as error:
                log.info("watch ended", why=error.message)
            await asyncio.sleep(RETRY_S)

    async def _ensure_defaults(
        self, resource_type: ResourceType, defaults: Sequence[Json]
    ) -> Mapping[str, Json]:
        """Create or restore the default objects; return the cached objects by name.

        Kubernetes: `EnsureConfigurations`.
        """
        cache = self._caches.of(resource_type.resource)
        objects = (entry.tree() for entry in cache.select("", Selection()))
        existing = {trees.name_of(tree): tree for tree in objects}
        options = Options(manager=MANAGER)
        for default in defaults:
            name = trees.name_of(default)
            if name not in existing:
                try:
                    await self._registry.create(
                        resource_type, "", complete_object(resource_type, default), options
                    )
                except AlreadyExists:
                    continue  # the watch will trigger another reconcile
                log.info("created", resource=resource_type.resource.plural, name=name)
            elif (updated := reconciled(existing[name], default)) is not None:
                # The stored object deviates from its default, and `updated` corrects that.
                key = (resource_type.resource.plural, name)
                now_s = self._clock.monotonic_s()
                # Servers of different versions would otherwise overwrite each other without pause.
                is_too_soon = now_s < self._next_restore_s.get(key, 0.0)
                if _is_spec_written_by_servers_only(existing[name]) and is_too_soon:
                    self._postpone(key, self._next_restore_s[key] - now_s)
                    continue
                await self._registry.update(resource_type, "", name, updated, options)
                self._next_restore_s[key] = now_s + RESTORE_INTERVAL_S
                log.info("updated", resource=resource_type.resource.plural, name=name)
        return existing

    def _postpone(self, key: tuple[str, str], wait_s: float) -> None:
        """Schedule a reconcile for when a default may be restored again."""
        if key in self._restore_timers:
            self._restore_timers[key].cancel()
        self._restore_timers[key] = asyncio.get_running_loop().call_later(wait_s, self._changed.set)

    async def _set_dangling(self, name: str, schema: Json, *, is_dangling: bool) -> None:
        """Set a FlowSchema's Dangling condition."""
        level = _level_of(schema)
        suffix = "but there is no such object" if is_dangling else "and it exists"
        condition = {
            "type": "Dangling",
            "status": "True" if is_dangling else "False",
            "reason": "NotFound" if is_dangling else "Found",
            "message": (
                "This FlowSchema references the PriorityLevelConfiguration object named "
                f'"{level}" {suffix}'
            ),
        }
        conditions = trees.list_at(schema, "status.conditions")
        if any(condition.items() <= existing.items() for existing in conditions):
            return
        condition["lastTransitionTime"] = timestamps.format(self._clock.now())
        apply_configuration = {"metadata": {"name": name}, "status": {"conditions": [condition]}}
        apply_configuration |= {key: schema[key] for key in ("apiVersion", "kind")}
        options = Options(manager=STATUS_MANAGER, force=True)
        await self._registry.apply(
            self._schema_type, "", name, apply_configuration, options, subresource="status"
        )


def _is_spec_written_by_servers_only(tree: Json) -> bool:
    entries = trees.list_at(tree, "metadata.managedFields")
    return all(
        entry.get("manager") == MANAGER
        for entry in entries
        if "f:spec" in entry.get("fieldsV1", ())
    )


def _level_of(schema: Json) -> str:
    return trees.text_at(schema, "spec.priorityLevelConfiguration.name")
