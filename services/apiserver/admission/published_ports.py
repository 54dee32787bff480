"""The PublishedPorts admission plugin: publishing a Service on the host needs the verb `publish`.

Two annotations, which Kubernetes does not have, make a Service listen on ports of the host.
`pybernetes.io/publish` (ANNOTATION) lists ports in the syntax of `docker run -p`.
`pybernetes.io/localhost-ports` (LOCALHOST_PORTS) is for the Services of Ingresses and Gateways.

Permission to edit Services is not enough to set them: it would let any namespace listen on the
host's loopback.
"""

from pybernetes.contracts import published_ports
from pybernetes.contracts.ingress_ports import LOCALHOST_PORTS
from pybernetes.contracts.published_ports import ANNOTATION
from pybernetes.machinery import errors
from pybernetes.machinery.resource import Resource

from ..auth.authz import Authorizers
from ..core import trees
from ..core.auth.grants import Access
from ..core.rules import checks
from ..writing.admission_chain import Attributes

VERB = "publish"
_ANNOTATIONS = (ANNOTATION, LOCALHOST_PORTS)


class PublishedPorts:
    """Checks the annotations when they are added or changed."""

    name = "PublishedPorts"

    def __init__(self, authorizers: Authorizers) -> None:
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match Service creates and updates. A status update can change annotations too."""
        is_service = (resource.group, resource.plural) == ("", "services")
        return is_service and verb in ("create", "update")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden without the permission, and Invalid for a value that cannot be served."""
        new = trees.annotations_of(attributes.new)
        old = trees.annotations_of(attributes.old)
        # Removing an annotation, or keeping its value, needs no permission.
        changed = [key for key in _ANNOTATIONS if new.get(key) not in (None, old.get(key))]
        if not changed:
            return
        resource = attributes.resource
        name = attributes.shown_name
        user = attributes.user
        access = Access(verb=VERB, resource="services", namespace=attributes.namespace, name=name)
        if user is not None and not (await self._authorizers.authorize(user, access)).allowed:
            reason = f'the annotation {changed[0]} needs the verb "{VERB}" on services'
            raise errors.forbidden(resource, name, reason)
        if ANNOTATION not in changed:
            return
        text = new[ANNOTATION]
        ports = {port.get("port") for port in trees.list_at(attributes.new, "spec.ports")}
        try:
            for published in published_ports.parse(text):
                if published.port not in ports:
                    raise ValueError(f"the Service has no port {published.port}")
        except ValueError as error:
            cause = checks.invalid(f"metadata.annotations[{ANNOTATION}]", text, str(error))
            raise errors.invalid(resource, name, [cause]) from error

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return "" if the result may be reused for an equal Service, and None if it may not.

        With one of the annotations, the result also depends on the user's permissions.
        """
        annotations = trees.annotations_of(attributes.new)
        return None if any(key in annotations for key in _ANNOTATIONS) else ""
