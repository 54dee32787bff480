# One valid object of each kind. $n makes names differ, $namespace is where the object lives.
# `cluster: true` is of kinds without namespaces; `name` is for names that mean something.
v1/configmaps: {data: {key: value}}
v1/endpoints:
  subsets: [{addresses: [{ip: 10.20.0.$n}], ports: [{name: http, port: 80, protocol: TCP}]}]
v1/events:
  involvedObject: {kind: Pod, name: web, namespace: $namespace, apiVersion: v1}
  reason: Pulled
  message: an image was pulled
  type: Normal
  source: {component: kubelet}
  count: 1
  firstTimestamp: "2026-01-02T03:04:05Z"
v1/limitranges: {spec: {limits: [{type: Container, default: {cpu: 500m}, defaultRequest: {cpu: 100m}}]}}
v1/nodes: {cluster: true, spec: {unschedulable: true}}
v1/persistentvolumeclaims:
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: none}
v1/persistentvolumes:
  cluster: true
  spec:
    accessModes: [ReadWriteOnce]
    capacity: {storage: 1Gi}
    csi: {driver: csi.example.com, volumeHandle: volume-$n}
    storageClassName: none
    persistentVolumeReclaimPolicy: Retain
v1/pods: {spec: {containers: [{name: main, image: "nginx:1"}]}}
v1/podtemplates:
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: main, image: "nginx:1"}]}}
v1/replicationcontrollers:
  spec:
    replicas: 1
    selector: {app: web}
    template: {metadata: {labels: {app: web}}, spec: {containers: [{name: main, image: "nginx:1"}]}}
v1/resourcequotas: {spec: {hard: {cpu: "2", memory: 1Gi}}}
v1/secrets: {type: Opaque, data: {key: dmFsdWU=}}
v1/serviceaccounts: {automountServiceAccountToken: false}
v1/services: {spec: {selector: {app: web}, ports: [{port: 80, protocol: TCP}]}}
apps/v1/controllerrevisions: {revision: 1, data: {spec: {replicas: 1}}}
apps/v1/daemonsets: &workload
  spec: &sets
    selector: {matchLabels: {app: web}}
    template: &template
      metadata: {labels: {app: web}}
      spec: {containers: [{name: main, image: "nginx:1"}]}
apps/v1/deployments: *workload
apps/v1/replicasets: *workload
apps/v1/statefulsets: {spec: {<<: *sets, serviceName: web}}
autoscaling/v1/horizontalpodautoscalers:
  spec:
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
    maxReplicas: 3
    targetCPUUtilizationPercentage: 50
autoscaling/v2/horizontalpodautoscalers:
  spec:
    scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
    maxReplicas: 3
    metrics:
      - type: Resource
        resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}
autoscaling.k8s.io/v1/verticalpodautoscalercheckpoints:
  spec: {vpaObjectName: web, containerName: main}
  status: {totalSamplesCount: 1, cpuHistogram: {bucketWeights: {"3": 10000}, totalWeight: 1.5}}
autoscaling.k8s.io/v1/verticalpodautoscalers:
  spec:
    targetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
    updatePolicy: {updateMode: "Off"}
batch/v1/cronjobs:
  spec:
    schedule: "*/1 * * * *"
    jobTemplate:
      spec:
        template:
          spec: {restartPolicy: OnFailure, containers: [{name: main, image: "nginx:1"}]}
batch/v1/jobs:
  spec:
    suspend: true
    template: {spec: {restartPolicy: Never, containers: [{name: main, image: "nginx:1"}]}}
certificates.k8s.io/v1/certificatesigningrequests:
  cluster: true
  spec: {request: $request, signerName: example.com/signer, usages: [client auth]}
certificates.k8s.io/v1/clustertrustbundles: {cluster: true, spec: {trustBundle: $bundle}}
certificates.k8s.io/v1/podcertificaterequests:
  spec:
    signerName: example.com/signer
    podName: web
    podUID: uid-1
    serviceAccountName: default
    serviceAccountUID: uid-2
    nodeName: node-$n
    nodeUID: uid-3
    stubPKCS10Request: $stub
coordination.k8s.io/v1/leases:
  spec:
    holderIdentity: one
    leaseDurationSeconds: 30
    acquireTime: "2026-01-02T03:04:05.000000Z"
    renewTime: "2026-01-02T03:04:06.000000Z"
    leaseTransitions: 0
discovery.k8s.io/v1/endpointslices:
  addressType: IPv4
  endpoints: [{addresses: [10.20.1.$n], conditions: {ready: true}}]
  ports: [{name: http, port: 80, protocol: TCP}]
events.k8s.io/v1/events:
  regarding: {kind: Pod, name: web, namespace: $namespace, apiVersion: v1}
  eventTime: "2026-01-02T03:04:05.000006Z"
  reportingController: example.com/reporter
  reportingInstance: reporter-$n
  action: Testing
  reason: Tested
  note: an event was made
  type: Normal
flowcontrol.apiserver.k8s.io/v1/flowschemas:
  cluster: true
  spec:
    matchingPrecedence: 9000
    priorityLevelConfiguration: {name: global-default}
    distinguisherMethod: {type: ByUser}
    rules:
      - subjects: [{kind: User, user: {name: somebody}}]
        nonResourceRules: [{verbs: [get], nonResourceURLs: [/healthz]}]
flowcontrol.apiserver.k8s.io/v1/prioritylevelconfigurations:
  cluster: true
  spec:
    type: Limited
    limited: {nominalConcurrencyShares: 2, lendablePercent: 0, limitResponse: {type: Reject}}
networking.k8s.io/v1/ingressclasses: {cluster: true, spec: {controller: example.com/controller}}
networking.k8s.io/v1/ingresses:
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
networking.k8s.io/v1/ipaddresses:
  cluster: true
  name: 10.98.0.$n
  labels: {ipaddress.kubernetes.io/managed-by: nobody}
  spec: {parentRef: {resource: services, namespace: default, name: web}}
networking.k8s.io/v1/networkpolicies: {spec: {podSelector: {matchLabels: {app: web}}, policyTypes: [Ingress]}}
networking.k8s.io/v1/servicecidrs: {cluster: true, spec: {cidrs: [10.11$n.0.0/24]}}
node.k8s.io/v1/runtimeclasses: {cluster: true, handler: runc}
policy/v1/poddisruptionbudgets: {spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}}
rbac.authorization.k8s.io/v1/clusterrolebindings:
  cluster: true
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
  subjects: [{kind: User, apiGroup: rbac.authorization.k8s.io, name: somebody}]
rbac.authorization.k8s.io/v1/clusterroles:
  cluster: true
  rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
rbac.authorization.k8s.io/v1/rolebindings:
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
  subjects: [{kind: ServiceAccount, namespace: $namespace, name: default}]
rbac.authorization.k8s.io/v1/roles:
  rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]
resource.k8s.io/v1/deviceclasses:
  cluster: true
  spec: {selectors: [{cel: {expression: "device.driver == 'gpu.example.com'"}}]}
resource.k8s.io/v1/resourceclaims: &claim
  spec: &claimspec
    devices: {requests: [{name: gpu, exactly: {deviceClassName: gpu.example.com}}]}
resource.k8s.io/v1/resourceclaimtemplates: {spec: {spec: *claimspec}}
resource.k8s.io/v1/resourceslices:
  cluster: true
  spec:
    driver: gpu.example.com
    nodeName: node-$n
    pool: {name: node-$n, generation: 1, resourceSliceCount: 1}
    devices: [{name: gpu-0}]
resource.k8s.io/v1/devicetaintrules:
  cluster: true
  spec: {deviceSelector: {driver: gpu.example.com}, taint: {key: broken, effect: NoSchedule}}
storagemigration.k8s.io/v1/storageversionmigrations: {cluster: true, spec: {resource: {group: apps, resource: deployments}}}
scheduling.k8s.io/v1/priorityclasses: {cluster: true, value: 100$n, description: of no weight}
storage.k8s.io/v1/csidrivers: {cluster: true, spec: {attachRequired: false, podInfoOnMount: true}}
storage.k8s.io/v1/csinodes: {cluster: true, spec: {drivers: [{name: csi.example.com, nodeID: node-$n}]}}
storage.k8s.io/v1/csistoragecapacities: {storageClassName: slow, capacity: 1Gi}
storage.k8s.io/v1/storageclasses: {cluster: true, provisioner: csi.example.com, parameters: {tier: slow}}
storage.k8s.io/v1/volumeattachments:
  cluster: true
  spec: {attacher: csi.example.com, nodeName: node-$n, source: {persistentVolumeName: volume-$n}}
storage.k8s.io/v1/volumeattributesclasses: {cluster: true, driverName: csi.example.com, parameters: {iops: "100"}}
admissionregistration.k8s.io/v1/mutatingadmissionpolicies:
  cluster: true
  spec:
    matchConstraints: &matched
      resourceRules:
        - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE], resources: [deployments]}
    failurePolicy: Ignore
    reinvocationPolicy: Never
    mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{}]"}}]
admissionregistration.k8s.io/v1/mutatingadmissionpolicybindings:
  cluster: true
  spec: {policyName: labels}
admissionregistration.k8s.io/v1/mutatingwebhookconfigurations:
  cluster: true
  webhooks: &webhooks
    - name: hook.example.com
      clientConfig: {url: "https://127.0.0.1/"}
      sideEffects: None
      admissionReviewVersions: [v1]
      failurePolicy: Ignore
      rules: [{apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [things]}]
admissionregistration.k8s.io/v1/validatingadmissionpolicies:
  cluster: true
  spec: {matchConstraints: *matched, validations: [{expression: "object.spec.replicas <= 100"}]}
admissionregistration.k8s.io/v1/validatingadmissionpolicybindings:
  cluster: true
  spec: {policyName: replicas, validationActions: [Deny]}
admissionregistration.k8s.io/v1/validatingwebhookconfigurations: {cluster: true, webhooks: *webhooks}
apiextensions.k8s.io/v1/customresourcedefinitions:
  cluster: true
  name: things.n$n.example.com
  spec:
    group: n$n.example.com
    names: {kind: Thing, plural: things}
    scope: Namespaced
    versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
apiregistration.k8s.io/v1/apiservices:
  cluster: true
  name: v$n.example.com
  spec:
    group: example.com
    version: v$n
    groupPriorityMinimum: 100
    versionPriority: 10
    service: {name: extension, namespace: default}
    insecureSkipTLSVerify: true
