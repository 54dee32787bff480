"""The admission plugins that add or restrict the tolerations of pods."""

from collections.abc import Mapping, Sequence
from typing import Final

import orjson

from pybernetes.machinery import well_known
from pybernetes.machinery.errors import Internal, Unexplained
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.admission import tolerations
from ..core.resources.pods import qos_class
from ..writing.admission_chain import Attributes
from .namespace_lifecycle import namespace_of
from .summary import Objects

_DEFAULTS_ANNOTATION: Final = "scheduler.alpha.kubernetes.io/defaultTolerations"
_ALLOWLIST_ANNOTATION: Final = "scheduler.alpha.kubernetes.io/tolerationsWhitelist"


def _handles_pods(verb: str, resource: Resource, subresource: str) -> bool:
    target = (resource.group, resource.plural, subresource)
    return verb in ("create", "update") and target == ("", "pods", "")


class DefaultTolerationSeconds:
    """Adds default tolerations for the not-ready and unreachable taints."""

    name = "DefaultTolerationSeconds"

    def __init__(self, seconds: int, controlled_seconds: int | None = None) -> None:
        """Set the `tolerationSeconds` of the added tolerations.

        `controlled_seconds`, if given, is used instead of `seconds` for pods that have a
        controller, which replaces them when they are evicted.
        """
        self._seconds = seconds
        self._controlled_seconds = seconds if controlled_seconds is None else controlled_seconds

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return _handles_pods(verb, resource, subresource)

    async def admit(self, attributes: Attributes) -> None:
        spec = trees.dict_at(attributes.new, "spec")
        existing_tolerations = trees.list_at(spec, "tolerations")
        owners = trees.list_at(attributes.new, "metadata.ownerReferences")
        is_controlled = any(owner.get("controller") for owner in owners)
        seconds = self._controlled_seconds if is_controlled else self._seconds
        if added := tolerations.missing(existing_tolerations, seconds):
            spec["tolerations"] = [*existing_tolerations, *added]

    def cache_key(self, attributes: Attributes) -> str:
        """The result depends only on the pod."""
        return ""


class ExtendedResourceToleration:
    """Adds tolerations for the extended resources that a pod requests."""

    name = "ExtendedResourceToleration"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return _handles_pods(verb, resource, subresource)

    async def admit(self, attributes: Attributes) -> None:
        spec = trees.dict_at(attributes.new, "spec")
        if all_tolerations := tolerations.for_extended_resources(spec):
            spec["tolerations"] = all_tolerations

    def cache_key(self, attributes: Attributes) -> str:
        """The result depends only on the pod."""
        return ""


class PodTolerationRestriction:
    """Applies a namespace's default tolerations and enforces its allowlist.

    A violation raises Unexplained.
    """

    name = "PodTolerationRestriction"

    def __init__(self, objects: Objects, configuration: Mapping[str, Sequence[Json]]) -> None:
        self._objects = objects
        self._cluster_defaults = configuration.get("default") or ()
        self._cluster_allowlist = configuration.get("whitelist") or ()

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return _handles_pods(verb, resource, subresource)

    async def admit(self, attributes: Attributes) -> None:
        """Add the default tolerations. Raises Unexplained if the allowlist is violated."""
        pod = attributes.new
        assert pod is not None
        spec = trees.ensure(pod, "spec")
        added: Sequence[Json] = ()
        if attributes.verb == "create":
            from_namespace = await self._namespace_tolerations(attributes, _DEFAULTS_ANNOTATION)
            added = self._cluster_defaults if from_namespace is None else from_namespace
        if qos_class(pod) != "BestEffort":
            key = well_known.MEMORY_PRESSURE
            added = [*added, {"key": key, "operator": "Exists", "effect": "NoSchedule"}]
        if added:
            spec["tolerations"] = tolerations.merged(trees.list_at(spec, "tolerations"), added)
        await self.validate(attributes)

    async def validate(self, attributes: Attributes) -> None:
        """Raise Unexplained if the namespace's allowlist, or else the cluster's, is violated."""
        pod_tolerations = trees.list_at(attributes.new, "spec.tolerations")
        from_namespace: Sequence[Json] | None = ()
        if pod_tolerations:
            from_namespace = await self._namespace_tolerations(attributes, _ALLOWLIST_ANNOTATION)
        allowed = self._cluster_allowlist if from_namespace is None else from_namespace
        scope = "cluster" if from_namespace is None else "namespace"
        if not tolerations.are_allowed(pod_tolerations, allowed):
            raise Unexplained(
                "pod tolerations (possibly merged with namespace default tolerations) conflict "
                f"with its {scope} whitelist"
            )

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: the namespace's annotations may change."""

    async def _namespace_tolerations(self, attributes: Attributes, key: str) -> list[Json] | None:
        """Parse the tolerations in the namespace's annotation `key`; None if that is absent."""
        annotations = trees.annotations_of(await namespace_of(self._objects, attributes.namespace))
        if key not in annotations:
            return None
        try:
            parsed: list[Json] = orjson.loads(annotations[key]) if annotations[key] else []
        except orjson.JSONDecodeError as error:
            raise Internal(str(error)) from None
        return parsed
