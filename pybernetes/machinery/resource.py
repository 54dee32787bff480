"""Resource: identifies one collection of objects in the API."""

from typing import Any

from pybernetes.primitives.dataclass import dataclass

Json = dict[str, Any]
"""An object as its JSON tree, unknown fields included."""


@dataclass(frozen=True, slots=True)
class Resource:
    """One collection: `apps/v1 deployments`, its kind and its scope."""

    group: str
    """Empty for the core group."""
    version: str
    kind: str
    plural: str
    namespaced: bool

    @property
    def api_version(self) -> str:
        """The `apiVersion` of the resource's objects: `v1` or `apps/v1`."""
        return f"{self.group}/{self.version}" if self.group else self.version
