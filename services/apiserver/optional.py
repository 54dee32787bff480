"""Builds the parts of the API server that its settings turn on or off.

`wiring/` calls these functions at startup. The code for encryption, static admission manifests and
auditing is imported only if it is needed.
"""

import asyncio
import math
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

from pybernetes.component.clock import Clock
from pybernetes.component.ids import Ids
from pybernetes.logs import get_logger

from .admission.settings import Settings
from .config import Config
from .controllers.flow_control import ConfigController
from .controllers.housekeeping import restart_on_error
from .core.flow_control.defaults import max_in_flight_objects
from .core.served_resources import ServedResources
from .filters.flow_control import FlowControl
from .reading.watches import Watches
from .storage import paths
from .storage.cache import Caches
from .writing.registry import Registry

if TYPE_CHECKING:
    from .filters.audit.auditor import Auditor
    from .storage.encryption.transformer import Transformer


def start_encryption(
    config: Config, layout: paths.Layout, clock: Clock, ids: Ids, tasks: asyncio.TaskGroup
) -> "Transformer | None":
    """Return the encryption transformer, or None if encryption is off. Raises ValueError."""
    file = config.encryption_provider_config
    if file is None:
        return None
    from .storage.encryption import settings
    from .storage.encryption.transformer import Transformer

    transformer = Transformer(settings.read(file), layout.owner, clock, ids)
    if config.encryption_provider_config_automatic_reload:
        tasks.create_task(settings.follow(file, transformer), name="encryption")
    return transformer


def load_admission_manifests(settings: Settings, tasks: asyncio.TaskGroup) -> None:
    """Load and watch each enabled plugin's `staticManifestsDir`. Raises ValueError."""
    for plugin, configuration in settings.configurations.items():
        if plugin in settings.enabled and configuration.get("staticManifestsDir"):
            from .admission.manifest_files import ManifestDirectory

            directory = ManifestDirectory(plugin, configuration, settings.webhooks)
            tasks.create_task(directory.follow(), name=f"manifests-{plugin}")


def start_auditor(
    config: Config, clock: Clock, tasks: asyncio.TaskGroup, closing: AsyncExitStack
) -> "Auditor | None":
    """Return the Auditor, or None if auditing is off. Raises ValueError."""
    if config.audit_policy_file is None:
        if config.audit_log_path or config.audit_webhook_config_file:
            get_logger("audit").warning("no events are recorded without --audit-policy-file")
        return None
    from .filters.audit import settings

    return settings.build_auditor(config, clock, tasks, closing)


def start_flow_control(
    config: Config,
    served: ServedResources,
    registry: Registry,
    caches: Caches,
    watches: Watches,
    clock: Clock,
    tasks: asyncio.TaskGroup,
) -> FlowControl:
    """Set up API Priority and Fairness (APF), or plain in-flight limits if it is disabled.

    Each worker gets an equal share of the limits.
    """
    reads = math.ceil(config.max_requests_inflight / config.workers)
    writes = math.ceil(config.max_mutating_requests_inflight / config.workers)
    flow_control = FlowControl(reads + writes, caches.count)
    if not config.enable_priority_and_fairness:
        # The plain limits are expressed as fixed FlowSchemas and priority levels.
        flow_control.use(*max_in_flight_objects(reads, writes))
        return flow_control
    controller = ConfigController(flow_control, served, registry, caches, watches, clock)
    tasks.create_task(restart_on_error("flow-control", controller.run), name="flow-control")
    return flow_control
