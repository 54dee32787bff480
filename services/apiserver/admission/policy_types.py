"""Type-checks the CEL expressions of ValidatingAdmissionPolicies, and notes warnings in the status.

Differs: the status is written together with the policy; in Kubernetes a controller adds it later.
"""

from typing import TYPE_CHECKING

from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.custom.kind import CustomResource
from ..core.served_resources import ServedResources
from ..writing.admission_chain import Attributes
from .policies import VALIDATING
from .version_converter import VersionConverter

if TYPE_CHECKING:
    from pybernetes.cel.types import CelType


class PolicyTypes:
    """The part of the ValidatingAdmissionPolicy plugin that type-checks policies."""

    name = "ValidatingAdmissionPolicy"

    def __init__(self, resources: ServedResources) -> None:
        self._resources = resources
        self._converter = VersionConverter(resources)

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target == (VALIDATING.group, VALIDATING.plural, "")

    async def validate(self, attributes: Attributes) -> None:
        """Write the warnings to the status, once per generation. Never rejects."""
        from ..core.admission.policies import type_checking

        policy = attributes.new
        if policy is None or type_checking.is_checked(policy):
            return
        # The CEL type of each kind that the policy's rules name, under a key such as "apps/v1,
        # Kind=Deployment".
        kinds = {}
        for resource in type_checking.named_kinds(policy, self._find_resource):
            if (object_type := self._type_of(resource)) is not None:
                kinds[f"{resource.api_version}, Kind={resource.kind}"] = object_type
        warnings = type_checking.warnings(policy, kinds, self._params_type(policy))
        policy["status"] = type_checking.status(policy, warnings)

    def cache_key(self, _: Attributes) -> None:
        """Return None, so that this plugin's result is never cached: the served kinds may
        change.
        """

    def _find_resource(self, group: str, version: str, plural: str) -> Resource | None:
        resolved = self._resources.at(group, version, plural)
        return resolved.resource if resolved is not None else None

    def _params_type(self, policy: Json) -> "CelType | None":
        kind = trees.dict_at(policy, "spec.paramKind")
        group, _, version = trees.text_at(kind, "apiVersion").rpartition("/")
        resolved = self._resources.by_kind(group, version, trees.text_at(kind, "kind"))
        return self._type_of(resolved.resource) if resolved is not None else None

    def _type_of(self, resource: Resource) -> "CelType | None":
        """Return the CEL type of a resource's objects; None if its schema gives none."""
        from pybernetes.schema import cel_types

        from ..core.custom import rule_types

        resource_type = self._converter.served(resource)
        if not isinstance(resource_type, CustomResource):
            return cel_types.declare(resource_type.type)
        schema = resource_type.definition.schema(resource.version)
        declared_type = rule_types.declare(schema, is_resource=True)
        return declared_type.type if declared_type is not None else None
