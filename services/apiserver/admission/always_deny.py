"""The AlwaysDeny admission plugin: rejects every write."""

from pybernetes.machinery.resource import Resource

from ..writing.admission_chain import Attributes


class AlwaysDeny:
    name = "AlwaysDeny"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return True

    async def validate(self, attributes: Attributes) -> None:
        reason = "admission control is denying all modifications"
        raise attributes.forbidden(reason)

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable; every write is rejected."""
