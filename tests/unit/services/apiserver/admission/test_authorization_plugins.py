"""Admission plugins that make additional authorization checks."""

from contextlib import nullcontext
from dataclasses import replace
from typing import Any

import pytest

from pybernetes.machinery.errors import Forbidden, Invalid
from pybernetes.machinery.resource import Json
from pybernetes.schema import scheme as schemes
from pybernetes.services.apiserver.admission.certificates import (
    CertificateApproval,
    CertificateSigning,
    CertificateSubjectRestriction,
)
from pybernetes.services.apiserver.admission.claim_status import ResourceClaimStatus
from pybernetes.services.apiserver.admission.node_restriction import NodeRestriction
from pybernetes.services.apiserver.admission.owner_references import (
    OwnerReferencesPermissionEnforcement,
)
from pybernetes.services.apiserver.admission.policy_params import PolicyParamAccess
from pybernetes.services.apiserver.auth.authn import User
from pybernetes.services.apiserver.auth.authz import Authorizers, Permissions
from pybernetes.services.apiserver.core.auth import grants
from pybernetes.services.apiserver.core.auth.grants import Access, Verdict
from pybernetes.services.apiserver.core.resource import Requester
from pybernetes.services.apiserver.core.served_resources import ServedResources
from tests.support.admission import Objects, admission_attributes
from tests.support.certificate_requests import request_tree
from tests.support.custom_resources import GROUP, established

BOB = User("bob", ("dev",))
REQUEST = ("CertificateSigningRequest", "certificates.k8s.io/v1")
SIGNER = "kubernetes.io/kube-apiserver-client"


class Rules:
    """An authorizer that applies the same RBAC rules to every user."""

    def __init__(self, *rules: Json) -> None:
        self._grants = tuple(grants.of_rules(rules))

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        return Verdict(grants.covers(self._grants, access))

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        return Permissions(self._grants)


def rule(verb: str, group: str, resource: str, *names: str) -> Json:
    return {
        "verbs": [verb],
        "apiGroups": [group],
        "resources": [resource],
        "resourceNames": list(names),
    }


async def rejection_for_bob(plugin: Any, kind: str, api_version: str = "v1", **parts: Any) -> str:
    attributes = replace(admission_attributes(kind, api_version, **parts), user=BOB)
    assert plugin.handles(attributes.verb, attributes.resource, attributes.subresource)
    try:
        await plugin.validate(attributes)
    except Forbidden as error:
        return error.message
    return ""


async def test_csr_approval_needs_approve_permission_on_the_signer() -> None:
    change: Json = {"old": request_tree("carol"), "subresource": "approval"}
    for names, is_allowed in (((SIGNER,), True), (("kubernetes.io/*",), True), (("x/y",), False)):
        allowed = Authorizers((Rules(rule("approve", "certificates.k8s.io", "signers", *names)),))
        message = await rejection_for_bob(CertificateApproval(allowed), *REQUEST, **change)
        assert message == (
            ""
            if is_allowed
            else 'certificatesigningrequests.certificates.k8s.io "web" is forbidden: user not '
            f'permitted to approve requests with signerName "{SIGNER}"'
        )


async def test_csr_status_needs_sign_permission_only_to_issue() -> None:
    plugin = CertificateSigning(Authorizers((Rules(),)))
    change: Json = {"old": request_tree("carol"), "subresource": "status"}
    assert not await rejection_for_bob(plugin, *REQUEST, **change, status={})
    message = await rejection_for_bob(plugin, *REQUEST, **change, status={"certificate": "AAAA"})
    assert message.endswith(f'user not permitted to sign requests with signerName "{SIGNER}"')


async def test_csr_for_system_masters_is_rejected() -> None:
    plugin = CertificateSubjectRestriction()
    assert not await rejection_for_bob(plugin, *REQUEST, spec=request_tree("carol", "dev")["spec"])
    message = await rejection_for_bob(
        plugin, *REQUEST, spec=request_tree("carol", "system:masters")["spec"]
    )
    assert message.endswith(f"use of {SIGNER} signer with system:masters group is not allowed")


async def test_owner_references_need_delete_and_finalizer_permissions() -> None:
    def plugin(*rules: Json) -> OwnerReferencesPermissionEnforcement:
        resources = ServedResources(schemes.load())
        resources.custom.put(established("gadgets"))
        return OwnerReferencesPermissionEnforcement(Authorizers((Rules(*rules),)), resources)

    owner = {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "1"}
    owned = {"ownerReferences": [owner]}
    old: Json = {"metadata": {"name": "web"}}
    assert not await rejection_for_bob(plugin(), "ConfigMap", metadata=owned)
    assert (await rejection_for_bob(plugin(), "ConfigMap", metadata=owned, old=old)).startswith(
        'configmaps "web" is forbidden: cannot set an ownerRef on a resource you can\'t delete'
    )
    delete = rule("delete", "", "configmaps")
    assert not await rejection_for_bob(plugin(delete), "ConfigMap", metadata=owned, old=old)
    blocking = {"ownerReferences": [{**owner, "blockOwnerDeletion": True}]}
    assert "you can't set finalizers on" in await rejection_for_bob(
        plugin(), "ConfigMap", metadata=blocking
    )
    finalize = rule("update", "apps", "deployments/finalizers")
    assert not await rejection_for_bob(plugin(finalize), "ConfigMap", metadata=blocking)
    blocking["ownerReferences"][0] |= {"apiVersion": f"{GROUP}/v1", "kind": "Gadget"}
    assert await rejection_for_bob(plugin(finalize), "ConfigMap", metadata=blocking)
    finalize = rule("update", GROUP, "gadgets/finalizers")
    assert not await rejection_for_bob(plugin(finalize), "ConfigMap", metadata=blocking)


@pytest.mark.parametrize(
    ("name", "node", "is_allowed"),
    [
        ("system:serviceaccount:gpu:driver", "node-1", True),
        ("system:serviceaccount:gpu:driver", "node-2", False),
        ("bob", "node-1", False),
    ],
)
async def test_node_driver_can_update_device_status_only_for_its_node(
    name: str, node: str, is_allowed: bool
) -> None:
    allowed = rule("associated-node:update", "resource.k8s.io", "resourceclaims/driver", "gpu")
    plugin = ResourceClaimStatus(Authorizers((Rules(allowed),)))
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-1"]}]}
    old = {"allocation": {"nodeSelector": {"nodeSelectorTerms": [term]}}}
    new = {**old, "devices": [{"driver": "gpu", "pool": "a", "device": "b"}]}
    user = User(name, (), "", (("authentication.kubernetes.io/node-name", (node,)),))
    for before, after in ((old, new), (new, old)):
        write = admission_attributes(
            "ResourceClaim", "resource.k8s.io/v1", old={"status": before}, status=after
        )
        with nullcontext() if is_allowed else pytest.raises(Invalid, match="arbitrary-node:update"):
            await plugin.validate(replace(write, user=user))


def stored(api_version: str, kind: str, name: str, namespace: str = "", **spec: Any) -> Json:
    metadata = {"name": name, "namespace": namespace, "uid": "1"}
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}


@pytest.mark.parametrize("kind", ["ValidatingAdmissionPolicy", "MutatingAdmissionPolicy"])
async def test_author_of_a_policy_or_binding_must_be_able_to_read_its_params(kind: str) -> None:
    version = "admissionregistration.k8s.io/v1"
    secrets = {"apiVersion": "v1", "kind": "Secret"}
    policies = Objects(stored(version, kind, "known", paramKind=secrets))

    async def is_allowed(granted: Json, kind: str, **parts: Any) -> bool:
        authorizers = Authorizers((Rules(granted),))
        resources = ServedResources(schemes.load())
        plugin = PolicyParamAccess(policies, authorizers, resources)
        try:
            return await rejection_for_bob(plugin, kind, version, **parts) == ""
        except Invalid:
            return False

    one = rule("get", "", "secrets", "a")
    every = rule("get", "", "secrets")
    policy = {"paramKind": secrets}
    assert await is_allowed(one, kind, spec={})
    assert await is_allowed(every, kind, spec=policy)
    assert not await is_allowed(one, kind, spec=policy)
    assert await is_allowed(one, kind, spec=policy, old={"spec": policy})

    kind = f"{kind}Binding"
    binding = {"policyName": "known", "paramRef": {"name": "a"}}
    assert await is_allowed(one, kind, spec=binding)
    assert not await is_allowed(one, kind, spec={**binding, "paramRef": {"name": "b"}})
    assert not await is_allowed(every, kind, spec={**binding, "paramRef": {"selector": {}}})
    moved = {**binding, "policyName": "unknown"}
    assert not await is_allowed(every, kind, spec=moved, old={"spec": binding})


@pytest.mark.parametrize(
    "source", [{"csi": {"driver": "vault"}}, {"persistentVolumeClaim": {"claimName": "data"}}]
)
async def test_node_gets_tokens_for_the_csi_drivers_of_a_pod(source: Json) -> None:
    drivers = (
        stored("storage.k8s.io/v1", "CSIDriver", name, tokenRequests=[{"audience": name}])
        for name in ("vault", "unused")
    )
    objects = Objects(
        stored("v1", "Pod", "web", "default", nodeName="n1", volumes=[{"name": "v", **source}]),
        stored("v1", "PersistentVolumeClaim", "data", "default", volumeName="disk"),
        stored("v1", "PersistentVolume", "disk", csi={"driver": "vault"}),
        *drivers,
    )
    plugin = NodeRestriction(objects, Authorizers((Rules(),)))
    pod = {"apiVersion": "v1", "kind": "Pod", "name": "web", "uid": "1"}
    refused = pytest.raises(Forbidden, match='audience "unused" not found in pod spec volume')
    for audience, outcome in (("vault", nullcontext()), ("unused", refused)):
        spec = {"audiences": [audience], "boundObjectRef": pod}
        request = admission_attributes("ServiceAccount", subresource="token", spec=spec)
        with outcome:
            await plugin.validate(replace(request, user=User("system:node:n1", ("system:nodes",))))


@pytest.mark.parametrize(
    ("user", "refusal"),
    [
        (User("ann", ("system:nodes",)), None),
        (User("system:node:n1", ("others",)), None),
        (User("system:node:n1", ("system:nodes",)), "can only create mirror pods"),
        (User("system:node:", ("system:nodes",)), "could not determine node from user"),
    ],
)
async def test_a_node_has_both_the_group_and_the_prefix(user: User, refusal: str | None) -> None:
    plugin = NodeRestriction(Objects(), Authorizers((Rules(),)))
    with nullcontext() if refusal is None else pytest.raises(Forbidden, match=refusal):
        await plugin.validate(replace(admission_attributes("Pod", spec={}), user=user))
