"""The controllers' ClusterRoles and the namespaced Roles. `default_roles.py` has the notation.

Differs: Kubernetes has no roles for the vertical autoscaler and the local snapshot controller.
Also, the node controller here may read Leases, and the certificate controller may approve
kubelet-serving renewals, and approve and sign the certificates of proxies. The PV binder has a
Role for its record of deleted local volumes.

Source: Kubernetes plugin/pkg/auth/authorizer/rbac/bootstrappolicy/{controller,namespace}_policy.go.
"""

from typing import Final

CONTROLLER_ROLES: Final = """
system:controller:attachdetach-controller
  list,watch core persistentvolumeclaims,persistentvolumes
  read core nodes
  update,patch core nodes/status
  list,watch core pods
  create,update,patch core,events.k8s.io events
  read,create,delete storage.k8s.io volumeattachments
  read storage.k8s.io csidrivers
  read storage.k8s.io csinodes
system:controller:certificate-controller
  read,delete certificates.k8s.io certificatesigningrequests
  update certificates.k8s.io certificatesigningrequests/approval,certificatesigningrequests/status
  approve certificates.k8s.io signers kubernetes.io/kube-apiserver-client-kubelet
  sign certificates.k8s.io signers kubernetes.io/kube-apiserver-client,
      kubernetes.io/kube-apiserver-client-kubelet,kubernetes.io/kubelet-serving,
      kubernetes.io/legacy-unknown
  approve certificates.k8s.io signers kubernetes.io/kubelet-serving
  approve,sign certificates.k8s.io signers pybernetes.io/proxy
  create authorization.k8s.io subjectaccessreviews
  create,update,patch core,events.k8s.io events
system:controller:clusterrole-aggregation-controller
  read,update,patch,escalate rbac.authorization.k8s.io clusterroles
system:controller:cronjob-controller
  read,update batch cronjobs
  read,create,update,patch,delete batch jobs
  update batch cronjobs/status
  update batch cronjobs/finalizers
  list,watch,delete core pods
  create,update,patch core,events.k8s.io events
system:controller:daemon-set-controller
  read,update apps,extensions daemonsets
  update apps,extensions daemonsets/status
  update apps,extensions daemonsets/finalizers
  list,watch core nodes
  list,watch,create,patch,delete core pods
  create core pods/binding
  read,create,update,patch,delete apps controllerrevisions
  create,update,patch core,events.k8s.io events
system:controller:deployment-controller
  read,update apps,extensions deployments
  update apps,extensions deployments/status
  update apps,extensions deployments/finalizers
  read,create,update,patch,delete apps,extensions replicasets
  read,update core pods
  create,update,patch core,events.k8s.io events
system:controller:device-taint-eviction-controller
  read,delete core pods
  update,patch core pods/status
  read resource.k8s.io resourceclaims
  read resource.k8s.io resourceslices
  read resource.k8s.io deviceclasses
  create,update,patch core,events.k8s.io events
system:controller:disruption-controller
  read apps,extensions deployments
  read apps,extensions replicasets
  read core replicationcontrollers
  read policy poddisruptionbudgets
  read apps statefulsets
  update policy poddisruptionbudgets/status
  update,patch core pods/status
  get * */scale
  create,update,patch core,events.k8s.io events
system:controller:endpoint-controller
  read core pods,services
  read,create,update,delete core endpoints
  create core endpoints/restricted
  create,update,patch core,events.k8s.io events
system:controller:endpointslice-controller
  read core nodes,pods,services
  update core services/finalizers
  read,create,update,delete discovery.k8s.io endpointslices
  create discovery.k8s.io endpointslices/restricted
  create,update,patch core,events.k8s.io events
system:controller:endpointslicemirroring-controller
  read core endpoints,services
  update core services/finalizers
  update core endpoints/finalizers
  read,create,update,delete discovery.k8s.io endpointslices
  create discovery.k8s.io endpointslices/restricted
  create,update,patch core,events.k8s.io events
system:controller:ephemeral-volume-controller
  read core pods
  update core pods/finalizers
  read,create core persistentvolumeclaims
  create,update,patch core,events.k8s.io events
system:controller:expand-controller
  read,update,patch core persistentvolumes
  update,patch core persistentvolumeclaims/status
  read core persistentvolumeclaims
  create,update,patch core,events.k8s.io events
system:controller:generic-garbage-collector
  read,update,patch,delete * *
  create,update,patch core,events.k8s.io events
system:controller:horizontal-pod-autoscaler
  read autoscaling horizontalpodautoscalers
  update autoscaling horizontalpodautoscalers/status
  get,update * */scale
  list,watch core pods
  list,watch metrics.k8s.io pods
  read custom.metrics.k8s.io *
  read external.metrics.k8s.io *
  create,update,patch core,events.k8s.io events
system:controller:job-controller
  read,update,patch batch jobs
  update batch jobs/status
  update batch jobs/finalizers
  list,watch,create,patch,delete core pods
  create,update,patch core,events.k8s.io events
system:controller:legacy-service-account-token-cleaner
  get core configmaps kube-apiserver-legacy-service-account-token-tracking
  patch,delete core secrets
system:controller:local-snapshot-controller
  list,watch,update snapshot.storage.k8s.io volumesnapshots
  read,create,update,delete snapshot.storage.k8s.io volumesnapshotcontents
  update snapshot.storage.k8s.io volumesnapshots/status,volumesnapshotcontents/status
  list,watch,create snapshot.storage.k8s.io volumesnapshotclasses
  list core persistentvolumeclaims
  create,update,delete core persistentvolumes
  create,update,patch core,events.k8s.io events
system:controller:namespace-controller
  read,delete core namespaces
  update core namespaces/finalize,namespaces/status
  read,delete,deletecollection * *
system:controller:node-controller
  get coordination.k8s.io leases
  read,update,patch,delete core nodes
  update,patch core nodes/status
  update,patch core pods/status
  read,delete core pods
  create,update,patch core,events.k8s.io events
system:controller:persistent-volume-binder
  read,create,update,delete core persistentvolumes
  update core persistentvolumes/status
  read,update core persistentvolumeclaims
  update core persistentvolumeclaims/status
  read,create,delete core pods
  read storage.k8s.io storageclasses
  list,watch core nodes
  create,update,patch core,events.k8s.io events
  watch core events
system:controller:pod-garbage-collector
  list,watch,delete core pods
  read core nodes
  patch core pods/status
system:controller:pv-protection-controller
  read,update core persistentvolumes
  create,update,patch core,events.k8s.io events
system:controller:pvc-protection-controller
  read,update core persistentvolumeclaims
  update core persistentvolumeclaims/status
  read core pods
  create,update,patch core,events.k8s.io events
system:controller:replicaset-controller
  read,update apps,extensions replicasets
  update apps,extensions replicasets/status
  update apps,extensions replicasets/finalizers
  list,watch,create,patch,delete core pods
  create,update,patch core,events.k8s.io events
system:controller:replication-controller
  read,update core replicationcontrollers
  update core replicationcontrollers/status
  update core replicationcontrollers/finalizers
  list,watch,create,patch,delete core pods
  create,update,patch core,events.k8s.io events
system:controller:resource-claim-controller
  read core pods
  update core pods/finalizers
  read,create,delete resource.k8s.io resourceclaims
  update,patch resource.k8s.io resourceclaims,resourceclaims/status
  update,patch core pods/status
  create,update,patch core,events.k8s.io events
  update,patch resource.k8s.io resourceclaims/binding
system:controller:resourcequota-controller
  list,watch * *
  update core resourcequotas/status
  create,update,patch core,events.k8s.io events
system:controller:root-ca-cert-publisher
  create,update core configmaps
  create,update,patch core,events.k8s.io events
system:controller:route-controller
  list,watch core nodes
  patch core nodes/status
  create,update,patch core,events.k8s.io events
system:controller:selinux-warning-controller
  create,update,patch core,events.k8s.io events
  read core persistentvolumes
  read core persistentvolumeclaims
  read core pods
  read storage.k8s.io csidrivers
system:controller:service-account-controller
  create core serviceaccounts
  create,update,patch core,events.k8s.io events
system:controller:service-cidrs-controller
  read,update,patch networking.k8s.io servicecidrs
  update,patch networking.k8s.io servicecidrs/finalizers
  update,patch networking.k8s.io servicecidrs/status
  read networking.k8s.io ipaddresses
  create,update,patch core,events.k8s.io events
system:controller:service-controller
  read core services
  update,patch core services/status
  list,watch core nodes
  create,delete networking.k8s.io ipaddresses
  create,update,patch core,events.k8s.io events
system:controller:statefulset-controller
  list,watch core pods
  read,update apps statefulsets
  update apps statefulsets/status
  update apps statefulsets/finalizers
  get,create,update,patch,delete core pods
  read,create,update,patch,delete apps controllerrevisions
  read,create core persistentvolumeclaims
  update,delete core persistentvolumeclaims
  update core pods/finalizers
  create,update,patch core,events.k8s.io events
system:controller:ttl-after-finished-controller
  read,delete batch jobs
  create,update,patch core,events.k8s.io events
system:controller:ttl-controller
  list,watch,update,patch core nodes
  create,update,patch core,events.k8s.io events
system:controller:validatingadmissionpolicy-status-controller
  read admissionregistration.k8s.io validatingadmissionpolicies
  get,update,patch admissionregistration.k8s.io validatingadmissionpolicies/status
  create,update,patch core,events.k8s.io events
system:controller:vertical-pod-autoscaler
  read,update autoscaling.k8s.io verticalpodautoscalers,verticalpodautoscalers/status
  read,create,update,delete autoscaling.k8s.io verticalpodautoscalercheckpoints
  get * */scale
  get apps daemonsets,deployments,replicasets,statefulsets
  get batch cronjobs,jobs
  get core replicationcontrollers
  list metrics.k8s.io pods
  update core pods/resize
  create core pods/eviction
  create,update,patch core,events.k8s.io events
system:controller:volumeattributesclass-protection-controller
  read core persistentvolumeclaims
  read core persistentvolumes
  read,update storage.k8s.io volumeattributesclasses
  create,update,patch core,events.k8s.io events
"""

GATED_CONTROLLER_ROLES: Final = {
    "1.37": """
system:controller:node-controller
  list,watch coordination.k8s.io leases
""",
    "ClusterTrustBundle": """
system:controller:kube-apiserver-serving-clustertrustbundle-publisher
  attest certificates.k8s.io signers kubernetes.io/kube-apiserver-serving
  list,watch,create,update,delete certificates.k8s.io clustertrustbundles
  create,update,patch core,events.k8s.io events
""",
    "PodCertificateRequest": """
system:controller:podcertificaterequestcleaner
  read,delete certificates.k8s.io podcertificaterequests
""",
    "DRADeviceTaintRules": """
system:controller:device-taint-eviction-controller
  update,patch resource.k8s.io devicetaintrules/status
  read resource.k8s.io devicetaintrules
""",
    "StorageVersionMigrator": """
system:controller:storage-version-migrator-controller
  list,patch * *
  get apiextensions.k8s.io customresourcedefinitions
  patch apiextensions.k8s.io customresourcedefinitions/status
  update storagemigration.k8s.io storageversionmigrations/status
""",
}
"""The roles, and further rules of existing roles, that a feature gate or a release adds."""

NAMESPACED_ROLES: Final = """
kube-public/system:controller:bootstrap-signer
  read core configmaps
  update core configmaps cluster-info
  create,update,patch core,events.k8s.io events
kube-system/extension-apiserver-authentication-reader
  read core configmaps extension-apiserver-authentication
kube-system/system::leader-locking-kube-controller-manager
  read,create,update coordination.k8s.io leases
  read,create,update coordination.k8s.io leasecandidates
kube-system/system::leader-locking-kube-scheduler
  read,create,update coordination.k8s.io leases
  read,create,update coordination.k8s.io leasecandidates
kube-system/system:controller:bootstrap-signer
  read core secrets
kube-system/system:controller:cloud-provider
  read,create core configmaps
kube-system/system:controller:persistent-volume-binder
  create core configmaps
  get,patch core configmaps pybernetes-deleted-volumes
kube-system/system:controller:token-cleaner
  read,delete core secrets
  create,update,patch core,events.k8s.io events
"""
