"""Authorizes calls to the read-only gRPC APIs of components.

A caller needs the `list` permission on the resources in the response.
"""

from pybernetes.api.authorization_v1 import SubjectAccessReview
from pybernetes.component.rpc.server import Context, peer_identity
from pybernetes.machinery.errors import Forbidden

from .callers import ADMINISTRATORS, AUTHENTICATED
from .objects import ObjectsClient


async def require_list(client: ObjectsClient, context: Context, *resources: str) -> None:
    """Check that the caller may list these resources cluster-wide. Raises ApiError.

    Resources are written as `pods`, `endpointslices.discovery.k8s.io` or `*.*`. A call has no
    identity only on a server without TLS, which is open to all.
    """
    identity = peer_identity(context)
    if identity is None or ADMINISTRATORS in identity.groups:
        return
    for full_name in resources:
        resource, _, group = full_name.partition(".")
        attributes = {
            "group": group,
            "version": "*" if group == "*" else "v1",
            "resource": resource,
        }
        spec = {
            "user": identity.user,
            "groups": [*identity.groups, AUTHENTICATED],
            "resourceAttributes": {"verb": "list", **attributes},
        }
        review = await client.create(SubjectAccessReview, {"spec": spec})
        if not review.status.allowed or review.status.denied:
            raise Forbidden(
                f'User "{identity.user}" cannot list resource "{full_name}" in the whole cluster'
            )
