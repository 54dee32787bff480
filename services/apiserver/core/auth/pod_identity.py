"""NodeRestriction rules that compare a PodCertificateRequest with the objects that it names.

Source: Kubernetes plugin/pkg/admission/noderestriction.
"""

from pybernetes.machinery import well_known
from pybernetes.machinery.errors import Unexplained
from pybernetes.machinery.resource import Json

from .. import trees
from .node_restriction import NodeWrite


def violation(write: NodeWrite, account: Json | None) -> str | None:
    """Return why a node may not request a certificate for this pod and ServiceAccount, or None.

    `write.new` is the request. `write.uid` is the UID of the requesting Node, and empty if that
    Node is missing. `write.pod` and `account` are the objects that the request names, if found.

    If an object is missing or was recreated, this raises Unexplained, so that the kubelet retries.
    """
    spec = trees.dict_at(write.new, "spec")
    node = write.node
    pod_text = f'pod "{write.namespace}/{spec["podName"]}"'
    request_text = f"PodCertificateRequest for {pod_text}"
    if not write.uid:
        raise _not_found_error(f'node "{node}"', f'node "{node}"')
    if spec["nodeUID"] != write.uid:
        detail = f'inconsistent with the running node ("{write.uid}")'
        raise Unexplained(f'{request_text} names node UID "{spec["nodeUID"]}", {detail}')
    if write.pod is None:
        raise _not_found_error(pod_text, f'pod "{spec["podName"]}"')
    pod_uid = trees.text_at(write.pod, "metadata.uid")
    if spec["podUID"] != pod_uid:
        detail = f'which differs from running pod "{pod_uid}"'
        raise Unexplained(f'{request_text} contains pod UID ("{spec["podUID"]}") {detail}')
    if trees.text_at(write.pod, "spec.nodeName") != node:
        return f'{pod_text} is not running on node "{node}" named in the PodCertificateRequest'
    if well_known.MIRROR_POD in trees.annotations_of(write.pod):
        return f"{pod_text} is a mirror pod"
    name = spec["serviceAccountName"]
    named_uid = spec["serviceAccountUID"]
    pod_account = trees.text_at(write.pod, "spec.serviceAccountName")
    if name != pod_account:
        detail = f'that differs from running pod ("{pod_account}")'
        return f'{request_text} contains serviceAccountName ("{name}") {detail}'
    if account is None:
        raise _not_found_error(
            f'service account "{write.namespace}/{name}"', f'serviceaccount "{name}"'
        )
    account_uid = trees.text_at(account, "metadata.uid")
    if named_uid != account_uid:
        detail = f'which differs from the running service account ("{account_uid}")'
        raise Unexplained(f'{request_text} names service account UID "{named_uid}", {detail}')
    return None


def mounts_signer(pod: Json | None, signer: str) -> bool:
    """Return whether a pod has a podCertificate projection for a signer."""
    return any(
        trees.text_at(source, "podCertificate.signerName") == signer
        for volume in trees.list_at(pod, "spec.volumes")
        for source in trees.list_at(volume, "projected.sources")
    )


def _not_found_error(subject: str, key: str) -> Unexplained:
    return Unexplained(
        f"while retrieving {subject} named in the PodCertificateRequest: {key} not found"
    )
