"""Reserves the names of the admission webhooks and policies that come from manifest files.

In Kubernetes this is part of validation. Source: pkg/apis/admissionregistration/validation.
"""

from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..core import request_notes, trees
from ..core.admission.matching import is_exempt
from ..core.rules import checks
from ..writing.admission_chain import Attributes

SUFFIX: Final = ".static.k8s.io"
_RESERVED: Final = (
    f'names ending with "{SUFFIX}" are reserved for static manifest-based configurations and '
    "cannot be managed via the API"
)


class ReservedNames:
    name = "ReservedNames"

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match creates and updates of webhook configurations, policies and bindings.

        These are exactly the resources that are exempt from webhooks.
        """
        return is_exempt(resource) and verb in ("create", "update") and not subresource

    async def validate(self, attributes: Attributes) -> None:
        """Raise Invalid for a new object with such a name; warn about an existing one."""
        name = trees.name_of(attributes.new)
        if not name.endswith(SUFFIX):
            return
        if attributes.verb == "create":
            cause = checks.invalid("metadata.name", name, _RESERVED)
            raise errors.invalid(attributes.resource, name, [cause])
        request_notes.warn(f"metadata.name: {_RESERVED}")

    def cache_key(self, _: Attributes) -> None:
        """Not cacheable: it depends on the name."""
