"""Parsed admission webhook configurations, indexed by the requests that they match."""

from collections.abc import Iterable
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..admission.invocations import STATIC, HookIndex
from ..admission.matching import Matcher, is_exempt

TIMEOUT_S: Final = 10


@dataclass(frozen=True, slots=True, eq=False)
class Hook:
    """One webhook."""

    configuration: str
    """The name of its webhook configuration."""
    name: str
    index: int
    """The webhook's position in the call order."""
    config: Json
    """The webhook's own entry in the configuration's list `webhooks`."""
    matcher: Matcher
    is_static: bool = False
    """Whether the configuration comes from a manifest file instead of the API."""

    @property
    def id(self) -> str:
        """A unique name: `<configuration>/<webhook>`."""
        return f"{self.configuration}/{self.name}"

    @property
    def timeout_s(self) -> int:
        """The call timeout."""
        return self.config.get("timeoutSeconds") or TIMEOUT_S

    @property
    def may_fail(self) -> bool:
        """Whether call failures are ignored (failurePolicy Ignore)."""
        return self.config.get("failurePolicy") == "Ignore"

    @property
    def is_reinvocable(self) -> bool:
        """Whether it is called again if a later plugin changes the object."""
        return self.config.get("reinvocationPolicy") == "IfNeeded"

    @property
    def allows_dry_run(self) -> bool:
        """Whether its sideEffects allow dry-run requests."""
        return self.config.get("sideEffects") in ("None", "NoneOnDryRun")


class Hooks(HookIndex[Hook]):
    """All mutating or all validating webhooks, ordered by configuration name and position.

    Some resources bypass admission, so that a broken configuration can be fixed.
    """

    def __init__(self, configurations: Iterable[Json]) -> None:
        webhooks = [
            (configuration, webhook)
            for configuration in configurations
            for webhook in trees.list_at(configuration, "webhooks")
        ]
        hooks = [
            Hook(
                configuration=trees.name_of(configuration),
                name=webhook["name"],
                index=index,
                config=webhook,
                matcher=Matcher(webhook),
                is_static=STATIC in configuration,
            )
            for index, (configuration, webhook) in enumerate(webhooks)
        ]
        super().__init__(hooks, is_exempt)
