"""What a request acts on. REST and gRPC build these records, and pass them to `Operations`."""

from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema.scheme import ResourceType

from .auth.authn import User
from .core import meta
from .core.custom.kind import CustomResource


@dataclass(frozen=True, slots=True)
class Target:
    """The resource, object and subresource that an operation acts on."""

    served: ResourceType
    """The type of the resource, built in or custom, as this API server serves it."""
    namespace: str = ""
    name: str = ""
    subresource: str = ""
    user: User | None = None
    """The requesting user; None for the API server itself."""

    @property
    def groups(self) -> tuple[str, ...]:
        """The groups of the requesting user."""
        return () if self.user is None else tuple(self.user.groups)

    @property
    def has_protobuf(self) -> bool:
        """Whether the target has a protobuf encoding; for custom resources only Scale does."""
        return self.subresource == "scale" or not isinstance(self.served, CustomResource)


@dataclass(frozen=True, slots=True)
class Selectors:
    """The unparsed label and field selectors of a request."""

    labels: str = ""
    fields: str = ""


def check_body_namespace(target: Target, body: Json) -> None:
    """Raise BadRequest if a request's body names another namespace."""
    metadata = dict(body.get("metadata") or {})
    meta.match_request_namespace(metadata, target.served.resource, target.namespace)
