"""The NodeRestriction admission plugin: a node agent may write only its own objects.

The rules are in `core/auth/node_restriction.py`. This module looks up the objects that they need.
"""

from pybernetes.machinery.resource import Json, Resource

from ..auth.authz import Authorizers
from ..auth.nodes import POD_CERTIFICATES, node_name_of
from ..core import trees
from ..core.auth import node_restriction, pod_references
from ..core.auth.grants import Access
from ..core.auth.node_restriction import RULES, NodeWrite
from ..core.resource import Requester
from ..storage import paths
from ..writing.admission_chain import Attributes
from .summary import Objects

_PODS = Resource("", "v1", "Pod", "pods", namespaced=True)
_NODES = Resource("", "v1", "Node", "nodes", namespaced=False)
_ACCOUNTS = Resource("", "v1", "ServiceAccount", "serviceaccounts", namespaced=True)
_PVCS = Resource("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims", namespaced=True)
_PVS = Resource("", "v1", "PersistentVolume", "persistentvolumes", namespaced=False)
_DRIVERS = Resource("storage.k8s.io", "v1", "CSIDriver", "csidrivers", namespaced=False)


class NodeRestriction:
    name = "NodeRestriction"

    def __init__(self, caches: Objects, authorizers: Authorizers) -> None:
        self._caches = caches
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return verb != "connect" and (resource.group, resource.plural, subresource) in RULES

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if a node writes an object that does not belong to it."""
        user = attributes.user
        node = node_name_of(user) if user is not None else None
        if user is None or node is None:
            return  # the user is not a node
        resource = attributes.resource
        subresource = attributes.subresource
        if not node:  # the user's name is only the prefix
            raise attributes.forbidden(f'could not determine node from user "{user.name}"')
        if resource == POD_CERTIFICATES:
            await self._caches.catch_up()  # a cached pod may be an earlier one with the same name
        pod = await self._referenced_pod(attributes)
        node_uid = trees.text_at(await self._find_object(_NODES, "", node), "metadata.uid")
        write = NodeWrite(
            node=node,
            verb=attributes.verb,
            name=attributes.name,
            namespace=attributes.namespace,
            new=attributes.new,
            old=attributes.old,
            pod=pod,
            uid=node_uid,
        )
        violation = RULES[resource.group, resource.plural, subresource](write)
        if violation is None and subresource == "token":
            violation = await self._audience_violation(user, write)
        if violation is None and resource == POD_CERTIFICATES:
            violation = await self._identity_violation(user, write)
        if violation is not None:
            raise attributes.forbidden(violation)

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return the key under which this plugin's result may be cached; None forbids caching.

        A node's writes must be checked each time. All other users pass, so they share the key "".
        """
        user = attributes.user
        return "" if user is None or node_name_of(user) is None else None

    async def _referenced_pod(self, attributes: Attributes) -> Json | None:
        """Return the pod that an eviction, or a token or certificate request, refers to."""
        name = ""
        if attributes.subresource == "eviction":
            name = attributes.name or trees.name_of(attributes.new)
        elif attributes.subresource == "token":
            name = trees.text_at(attributes.new, "spec.boundObjectRef.name")
        elif attributes.resource == POD_CERTIFICATES:
            name = trees.text_at(attributes.new, "spec.podName")
        return await self._find_object(_PODS, attributes.namespace, name)

    async def _find_object(self, resource: Resource, namespace: str, name: str) -> Json | None:
        """Return an object, or None. A cache miss is retried once the caches are current."""
        if not name:
            return None
        cache = self._caches.of(resource)
        key = paths.key(resource, namespace, name)
        entry = cache.get(key)
        if entry is None:
            await self._caches.catch_up()
            entry = cache.get(key)
        return entry.tree() if entry is not None else None

    async def _identity_violation(self, user: Requester, write: NodeWrite) -> str | None:
        """Return why a node may not request this pod certificate; None if it may."""
        from ..core.auth import pod_identity

        account_name = trees.text_at(write.new, "spec.serviceAccountName")
        account = await self._find_object(_ACCOUNTS, write.namespace, account_name)
        if violation := pod_identity.violation(write, account):
            return violation
        signer = trees.text_at(write.new, "spec.signerName")
        if pod_identity.mounts_signer(write.pod, signer):
            return None
        # For a signer that the pod does not mount, the node needs an explicit permission.
        access = Access(
            verb="request-serviceaccounts-podcertificate-signer",
            group=POD_CERTIFICATES.group,
            resource=signer.replace("/", ":"),
            namespace=write.namespace,
            name=account_name,
        )
        if (await self._authorizers.authorize(user, access)).allowed:
            return None
        pod_text = f'pod "{write.namespace}/{trees.name_of(write.pod)}"'
        return f'{pod_text} does not mount a podCertificate projected volume for signer "{signer}"'

    async def _audience_violation(self, user: Requester, write: NodeWrite) -> str | None:
        """Return why a node may not request a token for this audience; None if it may."""
        try:
            # This is the requested audience, or None if one of the pod's volumes uses it.
            audience = node_restriction.foreign_audience(write)
        except ValueError as error:
            return str(error)
        if audience is None or audience in await self._csi_audiences(write):
            return None
        access = Access(
            verb="request-serviceaccounts-token-audience",
            resource=audience,
            namespace=write.namespace,
            name=write.name,
        )
        if (await self._authorizers.authorize(user, access)).allowed:
            return None
        return (
            f'audience "{audience}" not found in pod spec volume, {user.name} is not authorized to '
            "request tokens for this audience"
        )

    async def _csi_audiences(self, write: NodeWrite) -> list[str]:
        """Return the token audiences that the CSI drivers of the pod's volumes request."""
        pod = write.pod or {}
        audiences = list[str]()
        drivers = {
            trees.text_at(volume, "csi.driver") for volume in trees.list_at(pod, "spec.volumes")
        }
        for resource, name in pod_references.of_pod(pod):
            if resource == pod_references.CLAIMS:
                pvc = await self._find_object(_PVCS, write.namespace, name)
                pv = await self._find_object(_PVS, "", trees.text_at(pvc, "spec.volumeName"))
                drivers.add(trees.text_at(pv, "spec.csi.driver"))
        for name in drivers:
            requests = trees.list_at(
                await self._find_object(_DRIVERS, "", name), "spec.tokenRequests"
            )
            audiences += [trees.text_at(request, "audience") for request in requests]
        return audiences
