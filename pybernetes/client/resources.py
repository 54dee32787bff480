"""Resolves a resource name, such as `deploy` or `deployments.apps`, to an API resource."""

from collections.abc import Iterator

from pybernetes.machinery.resource import Resource

from .raw import RawObjects, preferred


class UnknownResource(LookupError):
    """The server has no resource of that name."""


class Resources:
    """The server's resources by kind, plural and short name, as kubectl finds them."""

    def __init__(self, client: RawObjects) -> None:
        self._client = client
        self._entries: dict[tuple[str, str], Resource] = {}
        """The resources by (apiVersion or "", name), both in lower case."""

    async def resolve(self, name: str, api_version: str = "") -> Resource:
        """Return the resource for a name, in any case, with or without `.GROUP`.

        Without `api_version`, it is in its preferred version.
        Resources added since the last lookup are found too. Raises UnknownResource, ApiError.
        """
        key = (api_version.lower(), name.lower())
        if key not in self._entries:
            await self._discover()
        if key not in self._entries:
            raise UnknownResource(f'the server doesn\'t have a resource type "{name}"')
        return self._entries[key]

    def forget(self) -> None:
        """Make the next lookup ask the server again, since a CRD may have changed a kind."""
        self._entries.clear()

    async def _discover(self) -> None:
        readable = [entry for entry in await self._client.api_resources() if "get" in entry.verbs]
        # The first resource to claim a name keeps it. So a name without a version finds the
        # preferred version, and a short name never hides a full name.
        by_priority = preferred(readable) + readable
        self._entries = {}
        for entry in by_priority:
            self._add_names(entry.resource, (entry.resource.kind, entry.resource.plural))
        for entry in by_priority:
            self._add_names(entry.resource, entry.short_names)

    def _add_names(self, resource: Resource, names: tuple[str, ...]) -> None:
        for key in _keys(resource, names):
            self._entries.setdefault(key, resource)


def _keys(resource: Resource, names: tuple[str, ...]) -> Iterator[tuple[str, str]]:
    for name in map(str.lower, names):
        yield resource.api_version.lower(), name
        yield "", name
        if resource.group:
            yield "", f"{name}.{resource.group}"
            yield "", f"{name}.{resource.version}.{resource.group}"
