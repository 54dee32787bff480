"""Parsed admission webhook configurations, indexed by the requests that they match."""

from collections.abc import Iterable
from typing import Final

from pybernetes.machinery.dataclass import dataclass
from pybernetes.machinery.resource import Json

from .. import trees
from ..admission.invocations import HookIndex
from ..admission.matching import Matcher, is_exempt

TIMEOUT_S: Final = 10


@dataclass(frozen=True, slots=True, eq=False)
class Hook:
    """One webhook."""

    configuration: str
    """The name of the object that it stands in."""
    name: str
    index: int
    """Its place among all webhooks."""
    config: Json
    matcher: Matcher

    @property
    def id(self) -> str:
        """A name that no other webhook has."""
        return f"{self.configuration}/{self.name}"

    @property
    def timeout_s(self) -> int:
        """How long it may take."""
        return self.config.get("timeoutSeconds") or TIMEOUT_S

    @property
    def may_fail(self) -> bool:
        """Whether it does not matter if it cannot be asked."""
        return self.config.get("failurePolicy") == "Ignore"

    @property
    def is_reinvocable(self) -> bool:
        """Whether it is asked again when others change the object after it."""
        return self.config.get("reinvocationPolicy") == "IfNeeded"

    @property
    def allows_dry_run(self) -> bool:
        """Whether it does nothing that a dry run must not."""
        return self.config.get("sideEffects") in ("None", "NoneOnDryRun")


class Hooks(HookIndex[Hook]):
    """All webhooks of a kind, by the name of their configuration and in its order."""

    def __init__(self, configurations: Iterable[Json]) -> None:
        found = [
            (trees.name_of(configuration), webhook)
            for configuration in configurations
            for webhook in trees.items(configuration, "webhooks")
        ]
        hooks = [
            Hook(configuration, webhook["name"], index, webhook, Matcher(webhook))
            for index, (configuration, webhook) in enumerate(found)
        ]
        super().__init__(hooks, is_exempt)
