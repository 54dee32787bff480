"""The default ClusterRoles, except those of the controllers. `default_roles.py` has the notation.

Differs: the roles include metrics and VPAs, which are built in here and add-ons upstream; the
controller manager impersonates its controllers' ServiceAccounts.
Source: Kubernetes plugin/pkg/auth/authorizer/rbac/bootstrappolicy/policy.go.
"""

from typing import Final

CLUSTER_ROLES: Final = """
admin < admin
cluster-admin
  * * *
  * *
edit > admin < edit
system:aggregate-to-admin > admin
  create authorization.k8s.io localsubjectaccessreviews
  read,write rbac.authorization.k8s.io rolebindings,roles
system:aggregate-to-edit > edit
  read core pods/attach,pods/exec,pods/portforward,pods/proxy,secrets,services/proxy
  impersonate core serviceaccounts
  write core pods,pods/attach,pods/exec,pods/portforward,pods/proxy
  create core pods/eviction
  write core configmaps,persistentvolumeclaims,replicationcontrollers,replicationcontrollers/scale,
      secrets,serviceaccounts,services,services/proxy
  create core serviceaccounts/token
  write core,events.k8s.io events
  write apps daemonsets,deployments,deployments/rollback,deployments/scale,replicasets,
      replicasets/scale,statefulsets,statefulsets/scale
  write autoscaling horizontalpodautoscalers
  write autoscaling.k8s.io verticalpodautoscalers
  write batch cronjobs,jobs
  write extensions daemonsets,deployments,deployments/rollback,deployments/scale,ingresses,
      networkpolicies,replicasets,replicasets/scale,replicationcontrollers/scale
  write policy poddisruptionbudgets
  write networking.k8s.io ingresses,networkpolicies
  read,write coordination.k8s.io leases
  write resource.k8s.io resourceclaims,resourceclaimtemplates
system:aggregate-to-view > view
  read core configmaps,endpoints,persistentvolumeclaims,persistentvolumeclaims/status,pods,
      replicationcontrollers,replicationcontrollers/scale,serviceaccounts,services,services/status
  read core bindings,limitranges,namespaces/status,pods/log,pods/status,
      replicationcontrollers/status,resourcequotas,resourcequotas/status
  read core namespaces
  read core,events.k8s.io events
  read discovery.k8s.io endpointslices
  read apps controllerrevisions,daemonsets,daemonsets/status,deployments,deployments/scale,
      deployments/status,replicasets,replicasets/scale,replicasets/status,statefulsets,
      statefulsets/scale,statefulsets/status
  read autoscaling horizontalpodautoscalers,horizontalpodautoscalers/status
  read autoscaling.k8s.io verticalpodautoscalers,verticalpodautoscalers/status
  read batch cronjobs,cronjobs/status,jobs,jobs/status
  read extensions daemonsets,daemonsets/status,deployments,deployments/scale,deployments/status,
      ingresses,ingresses/status,networkpolicies,replicasets,replicasets/scale,replicasets/status,
      replicationcontrollers/scale
  read policy poddisruptionbudgets,poddisruptionbudgets/status
  read networking.k8s.io ingresses,ingresses/status,networkpolicies
  read resource.k8s.io resourceclaims,resourceclaims/status,resourceclaimtemplates
system:auth-delegator
  create authentication.k8s.io tokenreviews
  create authorization.k8s.io subjectaccessreviews
system:basic-user
  create authorization.k8s.io selfsubjectaccessreviews,selfsubjectrulesreviews
  create authentication.k8s.io selfsubjectreviews
system:certificates.k8s.io:certificatesigningrequests:nodeclient
  create certificates.k8s.io certificatesigningrequests/nodeclient
system:certificates.k8s.io:certificatesigningrequests:selfnodeclient
  create certificates.k8s.io certificatesigningrequests/selfnodeclient
system:certificates.k8s.io:kube-apiserver-client-approver
  approve certificates.k8s.io signers kubernetes.io/kube-apiserver-client
system:certificates.k8s.io:kube-apiserver-client-kubelet-approver
  approve certificates.k8s.io signers kubernetes.io/kube-apiserver-client-kubelet
system:certificates.k8s.io:kubelet-serving-approver
  approve certificates.k8s.io signers kubernetes.io/kubelet-serving
system:certificates.k8s.io:legacy-unknown-approver
  approve certificates.k8s.io signers kubernetes.io/legacy-unknown
system:discovery
  get /api,/api/*,/apis,/apis/*,/healthz,/livez,/openapi,/openapi/*,/readyz,/version,/version/
system:heapster
  read core events,namespaces,nodes,pods
  read extensions deployments
system:kube-aggregator
  read core endpoints,services
system:kube-controller-manager
  create,update,patch core,events.k8s.io events
  create coordination.k8s.io leases
  get,update,patch coordination.k8s.io leases kube-controller-manager
  create core secrets,serviceaccounts
  delete core secrets
  get core configmaps,namespaces,secrets,serviceaccounts
  update,patch core secrets,serviceaccounts
  create authentication.k8s.io tokenreviews
  create authorization.k8s.io subjectaccessreviews
  list,watch * *
  create core serviceaccounts/token
  impersonate core serviceaccounts
system:kube-dns
  list,watch core endpoints,services
system:kube-scheduler
  create,update,patch core,events.k8s.io events
  create coordination.k8s.io leases
  read,update,patch coordination.k8s.io leases kube-scheduler
  read,write coordination.k8s.io leasecandidates
  read core nodes
  read,delete core pods
  create core bindings,pods/binding
  update,patch core pods/status
  read core replicationcontrollers,services
  read apps,extensions replicasets
  read apps statefulsets
  read policy poddisruptionbudgets
  read core persistentvolumeclaims,persistentvolumes
  create authentication.k8s.io tokenreviews
  create authorization.k8s.io subjectaccessreviews
  read storage.k8s.io csinodes
  read storage.k8s.io volumeattachments
  read core namespaces
  read storage.k8s.io csidrivers
  read storage.k8s.io csistoragecapacities
  read resource.k8s.io deviceclasses
  read,update,patch resource.k8s.io resourceclaims
  read,update,patch resource.k8s.io resourceclaims/status
  update core pods/finalizers
  read resource.k8s.io resourceslices
  create,delete resource.k8s.io resourceclaims
  update,patch resource.k8s.io resourceclaims/binding
system:kubelet-api-admin
  read core nodes
  proxy core nodes
  * core nodes/log,nodes/metrics,nodes/proxy,nodes/stats
  * core nodes/configz,nodes/healthz,nodes/pods
system:monitoring
  get /flagz,/healthz,/healthz/*,/livez,/livez/*,/metrics,/metrics/slis,/readyz,/readyz/*,/statusz
  get core nodes/metrics
system:node
  create authentication.k8s.io tokenreviews
  create authorization.k8s.io localsubjectaccessreviews,subjectaccessreviews
  read core services
  read,create core nodes
  update,patch core nodes/status
  update,patch core nodes
  create,update,patch core,events.k8s.io events
  read core pods
  create,delete core pods
  update,patch core pods/status
  create core pods/eviction
  read core configmaps,secrets
  get core persistentvolumeclaims,persistentvolumes
  get core endpoints
  read,create certificates.k8s.io certificatesigningrequests
  get,create,update,patch,delete coordination.k8s.io leases
  get storage.k8s.io volumeattachments
  create core serviceaccounts/token
  get,update,patch core persistentvolumeclaims/status
  read storage.k8s.io csidrivers
  get,create,update,patch,delete storage.k8s.io csinodes
  read node.k8s.io runtimeclasses
  list networking.k8s.io networkpolicies
  get resource.k8s.io resourceclaims
  deletecollection resource.k8s.io resourceslices
  get core serviceaccounts
system:node-bootstrapper
  read,create certificates.k8s.io certificatesigningrequests
system:node-problem-detector
  get core nodes
  patch core nodes/status
  create,update,patch core,events.k8s.io events
system:node-proxier
  list,watch core configmaps coredns,coredns-custom,kube-dns
  list,watch core endpoints,services
  read core nodes
  create,update,patch core,events.k8s.io events
  list,watch networking.k8s.io servicecidrs
  list,watch core namespaces,pods
  list,watch networking.k8s.io networkpolicies
  list,watch discovery.k8s.io endpointslices
system:persistent-volume-provisioner
  read,create,delete core persistentvolumes
  read,update core persistentvolumeclaims
  read storage.k8s.io storageclasses
  watch core events
  create,update,patch core,events.k8s.io events
system:public-info-viewer
  get /healthz,/livez,/readyz,/version,/version/
system:pybernetes-metrics-reader > view
  read metrics.k8s.io nodes,pods
system:pybernetes-state-metrics
  get /metrics/state
system:pybernetes-gateway
  list,watch core namespaces,secrets
  create,patch,delete,publish core services
  create,patch,delete core endpoints
  read apiextensions.k8s.io customresourcedefinitions
  list,watch networking.k8s.io ingressclasses,ingresses
  create networking.k8s.io ingressclasses
  patch networking.k8s.io ingresses/status
  list,watch gateway.networking.k8s.io gatewayclasses,gateways,grpcroutes,httproutes,
      referencegrants,tlsroutes
  create gateway.networking.k8s.io gatewayclasses
  patch gateway.networking.k8s.io gatewayclasses/status,gateways/status,grpcroutes/status,
      httproutes/status,tlsroutes/status
system:service-account-issuer-discovery
  get /.well-known/openid-configuration,/.well-known/openid-configuration/,/openid/v1/jwks,
      /openid/v1/jwks/
system:volume-scheduler
  read,update,patch core persistentvolumes
  read storage.k8s.io storageclasses
  read,update,patch core persistentvolumeclaims
view > edit < view
"""

GATED_CLUSTER_ROLES: Final = {
    "ClusterTrustBundle": """
system:cluster-trust-bundle-discovery
  read certificates.k8s.io clustertrustbundles
system:node
  read certificates.k8s.io clustertrustbundles
""",
    "PodCertificateRequest": """
system:node
  read,create certificates.k8s.io podcertificaterequests
""",
    "DRADeviceTaintRules": """
system:kube-scheduler
  read resource.k8s.io devicetaintrules
""",
}
"""The roles, and further rules of existing roles, that a feature gate or a release adds."""
