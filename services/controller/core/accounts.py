"""The names of all controllers, and the ServiceAccount that each uses for RBAC.

Source: Kubernetes cmd/kube-controller-manager/app, pkg/controller.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.rules import service_accounts

ACCOUNTS: Final[Mapping[str, str | None]] = {
    "replicaset": "replicaset-controller",
    "deployment": "deployment-controller",
    "statefulset": "statefulset-controller",
    "replicationcontroller": "replication-controller",
    "daemonset": "daemon-set-controller",
    "job": "job-controller",
    "cronjob": "cronjob-controller",
    "ttl-after-finished": "ttl-after-finished-controller",
    "endpointslice": "endpointslice-controller",
    "endpoints": "endpoint-controller",
    "endpointslice-mirroring": "endpointslicemirroring-controller",
    "service-cidr": "service-cidrs-controller",
    "service-lb": "service-controller",
    "namespace": "namespace-controller",
    "serviceaccount": "service-account-controller",
    "node-lifecycle": "node-controller",
    "taint-eviction": "node-controller",
    "pod-garbage-collector": "pod-garbage-collector",
    "ttl": "ttl-controller",
    "persistentvolume-binder": "persistent-volume-binder",
    "persistentvolume-attach-detach": "attachdetach-controller",
    "persistentvolume-expander": "expand-controller",
    "persistentvolumeclaim-protection": "pvc-protection-controller",
    "persistentvolume-protection": "pv-protection-controller",
    "volumeattributesclass-protection": "volumeattributesclass-protection-controller",
    "ephemeral-volume": "ephemeral-volume-controller",
    "local-snapshot": "local-snapshot-controller",
    "resourceclaim": "resource-claim-controller",
    "device-taint-eviction": "device-taint-eviction-controller",
    "horizontal-pod-autoscaler": "horizontal-pod-autoscaler",
    "vertical-pod-autoscaler": "vertical-pod-autoscaler",
    "disruption": "disruption-controller",
    "resourcequota": "resourcequota-controller",
    "clusterrole-aggregation": "clusterrole-aggregation-controller",
    "root-ca-certificate-publisher": "root-ca-cert-publisher",
    "kube-apiserver-serving-clustertrustbundle-publisher": (
        "kube-apiserver-serving-clustertrustbundle-publisher"
    ),
    "podcertificaterequest-cleaner": "podcertificaterequestcleaner",
    "storage-version-migrator": "storage-version-migrator-controller",
    "serviceaccount-token": None,
    "legacy-serviceaccount-token-cleaner": "legacy-service-account-token-cleaner",
    "certificatesigningrequest-approving": "certificate-controller",
    "certificatesigningrequest-signing": "certificate-controller",
    "certificatesigningrequest-cleaner": "certificate-controller",
    "token-cleaner": "token-cleaner",
    "bootstrap-signer": "bootstrap-signer",
    "garbage-collector": "generic-garbage-collector",
}
"""Each controller's ServiceAccount in kube-system; None stands for the program's own identity.

The keys are the controllers' names without the suffix `-controller`.
"""


def user_of(controller: str) -> str | None:
    """Return the user that a controller calls the API as; None: the program's own identity."""
    account = ACCOUNTS[controller]
    return None if account is None else service_accounts.user_of("kube-system", account)
