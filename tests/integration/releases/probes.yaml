# A dry run of each rule that differs between releases; see tests/support/release_probes.py.
parts:
  - &main {name: main, image: a}
  - &init {name: init, image: a}
  - &small {resources: {limits: &one {cpu: 1, memory: 1Gi}, requests: *one}}
  - &large {resources: {limits: &two {cpu: 2, memory: 2Gi}, requests: *two}}
  - &spread {maxSkew: 1, topologyKey: zone, whenUnsatisfiable: DoNotSchedule, matchLabelKeys: [a]}
  - &pod {kind: v1/pods}
  - &service {kind: v1/services}
  - &policy {kind: admissionregistration.k8s.io/v1/validatingadmissionpolicies}
  - &crd {kind: apiextensions.k8s.io/v1/customresourcedefinitions}
  - &version {name: v1, served: true, storage: true}
  - &suspended {spec: {suspend: true, template: {spec: {containers: [{<<: [*main, *small]}]}}}}

# Values of types and fields for the generated probes. An invalid one is refused unless it is dropped.
samples:
  core.v1.Container.resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
  core.v1.ContainerStatus: {name: main}
  core.v1.ContainerStatus.user: {linux: {uid: 1, gid: 1}}
  core.v1.EnvVar: {name: a}
  core.v1.NodeStatus.declaredFeatures: [A]
  core.v1.PodCondition: {type: Ready, status: "True"}
  core.v1.PodResourceClaim: {name: a, resourceClaimName: a}
  core.v1.PodSecurityContext.seLinuxChangePolicy: Recursive
  core.v1.ResourceHealth: {resourceID: a, health: Healthy}
  core.v1.Volume: {name: a}
  batch.v1.JobSpec.managedBy: example.com/a
  coordination.v1.LeaseSpec: {strategy: example.com/a}
  coordination.v1.LeaseSpec.strategy: example.com/a
  discovery.v1.ForNode: {name: a}
  resource.v1.DeviceClassSpec.extendedResourceName: example.com/a
  resource.v1.DeviceTaint: {key: a, effect: NoSchedule}

probes:
  pod generation: {<<: *pod, since: 33, shows: metadata/generation}
  variable name: {<<: *pod, since: 32, create: {spec: {containers: [{<<: *main, env: [{name: "1:a"}]}]}}}
  variable prefix:
    <<: *pod
    since: 32
    create: {spec: {containers: [{<<: *main, envFrom: [{prefix: "1:", secretRef: {name: a}}]}]}}
  variable name in a CronJob:
    kind: batch/v1/cronjobs
    since: 32
    create: {spec: {jobTemplate: {spec: {template: {spec: {containers: [{<<: *main, env: [{name: "1"}]}]}}}}}}
  search domain with an underscore: {<<: *pod, since: 33, create: {spec: {dnsConfig: {searches: [_a.b]}}}}
  search domain of a dot: {<<: *pod, since: 33, create: {spec: {dnsConfig: {searches: [.]}}}}
  zero sleep:
    <<: *pod
    since: 33
    create: {spec: {containers: [{<<: *main, lifecycle: {preStop: {sleep: {seconds: 0}}}}]}}
  container restart policy:
    <<: *pod
    since: 35
    shows: spec/containers/0/restartPolicy
    create: {spec: {containers: [{<<: *main, restartPolicy: Never}]}}
  init container restart policy:
    <<: *pod
    since: 35
    shows: spec/initContainers/0/restartPolicy
    create: {spec: {initContainers: [{<<: *init, restartPolicy: Never}]}}
  restart all containers:
    <<: *pod
    since: 36
    shows: spec/containers/0/restartPolicyRules
    create:
      spec:
        containers:
          - <<: *main
            restartPolicy: Never
            restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [1]}}]
  image volume:
    <<: *pod
    since: 35
    shows: spec/containers/0/volumeMounts
    create:
      spec:
        volumes: [{name: a, image: {reference: a}}, {name: b, emptyDir: {}}]
        containers: [{<<: *main, volumeMounts: [{name: a, mountPath: /a}, {name: b, mountPath: /b}]}]
  unmasked proc:
    <<: *pod
    since: 33
    shows: spec/containers/0/securityContext
    create: {spec: {hostUsers: false, containers: [{<<: *main, securityContext: {procMount: Unmasked}}]}}
  block device in a user namespace:
    <<: *pod
    since: 34
    create:
      spec:
        hostUsers: false
        volumes: [{name: a, persistentVolumeClaim: {claimName: a}}]
        containers: [{<<: *main, volumeDevices: [{name: a, devicePath: /dev/a}]}]
  QoS class of pod-level resources:
    {<<: *pod, since: 34, shows: status/qosClass, create: {spec: {<<: *small}}}
  merged spread selector:
    <<: *pod
    since: 34
    shows: spec/topologySpreadConstraints
    create: {metadata: {labels: {a: b}}, spec: {topologySpreadConstraints: [{<<: *spread, labelSelector: {}}]}}
  spread key in the selector:
    <<: *pod
    since: 34
    create: {spec: {topologySpreadConstraints: [{<<: *spread, labelSelector: {matchLabels: {a: b}}}]}}
  node affinity value:
    <<: *pod
    since: 33
    create:
      spec:
        affinity:
          nodeAffinity:
            requiredDuringSchedulingIgnoredDuringExecution:
              nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In, values: [a/b]}]}]
  changed QoS class: {<<: *pod, since: 32, subresource: status, update: {status: {qosClass: Guaranteed}}}
  nominated node of a bound pod:
    <<: *pod
    since: 35
    subresource: status
    create: {spec: {nodeName: a}}
    update: {status: {nominatedNodeName: b}}

  resize:
    <<: &resize {<<: *pod, subresource: resize}
    since: 33
    create: {spec: {containers: [{<<: [*main, *small]}]}}
    update: {spec: {containers: [{<<: [*main, *large]}]}}
  lower memory limit:
    <<: *resize
    since: 34
    create: {spec: {containers: [{<<: [*main, *large]}]}}
    update: {spec: {containers: [{<<: [*main, *small]}]}}
  resize of an init container:
    <<: *resize
    since: 36
    create: {spec: {initContainers: [{<<: [*init, *small]}]}}
    update: {spec: {initContainers: [{<<: [*init, *large]}]}}
  resize with pod-level resources:
    <<: *resize
    since: 36
    shows: spec/resources/limits
    create: {spec: {<<: *small}}
    update: {spec: {<<: *large}}

  gitRepo volume: {<<: *pod, since: 33, create: {spec: {volumes: [{name: a, gitRepo: {repository: a}}]}}}
  empty projected volume: {<<: *pod, since: 32, create: {spec: {volumes: [{name: a, projected: {sources: [{}]}}]}}}
  overlapping paths:
    <<: *pod
    since: 32
    create: {spec: {volumes: [{name: a, secret: {secretName: a, items: [{key: a, path: a}, {key: b, path: a/b}]}}]}}
  duplicate port name:
    <<: *pod
    since: 33
    create:
      spec:
        containers:
          - {<<: *main, ports: [{name: a, containerPort: 1}]}
          - {<<: *init, ports: [{name: a, containerPort: 2}]}
  duplicate ports and variables:
    <<: *pod
    since: 31
    create:
      spec:
        containers:
          - {<<: *main, ports: [{containerPort: 1}, {containerPort: 2, hostIP: 10.0.0.1}], env: [{name: a}, {name: a}]}
          - {<<: *init, ports: [{containerPort: 1}]}
  invalid preferred node label:
    <<: *pod
    since: 33
    create:
      spec:
        affinity:
          nodeAffinity:
            preferredDuringSchedulingIgnoredDuringExecution:
              - {weight: 1, preference: {matchExpressions: [{key: a, operator: In, values: [a/b]}]}}
  deprecated node label: {<<: *pod, since: 31, create: {spec: {nodeSelector: {node-role.kubernetes.io/master: ""}}}}

  baseline sysctl:
    <<: *pod
    since: 32
    namespace: baseline
    create: {spec: {securityContext: {sysctls: [{name: net.ipv4.tcp_rmem, value: "1"}]}}}
  baseline probe host:
    <<: *pod
    since: 34
    namespace: baseline
    create: {spec: {containers: [{<<: *main, livenessProbe: {tcpSocket: {host: a, port: 1}}}]}}

  Endpoints: {kind: v1/endpoints, since: 33}
  Service name: {<<: *service, since: 36, create: {metadata: {name: 1a}}}
  PreferSameNode: {<<: *service, since: 34, create: {spec: {trafficDistribution: PreferSameNode}}}
  PreferClose: {<<: *service, since: 35, create: {spec: {trafficDistribution: PreferClose}}}
  external IP: {<<: *service, since: 36, create: {spec: {externalIPs: [192.0.2.9]}}}
  headless Service: {<<: *service, since: 34, create: {spec: {clusterIP: None, sessionAffinity: ClientIP}}}
  unused external name: {<<: *service, since: 31, create: {spec: {externalName: a.example}}}
  Ingress backend:
    kind: networking.k8s.io/v1/ingresses
    since: 36
    create: {spec: {defaultBackend: {service: {name: 1a, port: {number: 80}}}}}
  CIDR with host bits:
    kind: networking.k8s.io/v1/networkpolicies
    since: 36
    create: {spec: {ingress: [{from: [{ipBlock: {cidr: 10.0.0.1/24}}]}]}}

  StatefulSet service name: {kind: apps/v1/statefulsets, since: 33, create: {spec: {serviceName: a.b}}}
  StatefulSet history limit: {kind: apps/v1/statefulsets, since: 33, update: {spec: {revisionHistoryLimit: 1}}}
  negative history limit: {kind: apps/v1/statefulsets, since: 33, create: {spec: {revisionHistoryLimit: -1}}}
  HPA target without a group:
    {kind: autoscaling/v2/horizontalpodautoscalers, since: 34, create: {spec: {scaleTargetRef: {apiVersion: null}}}}
  Job resources:
    kind: batch/v1/jobs
    since: 36
    create: *suspended
    update: {spec: {template: {spec: {containers: [{<<: [*main, *large]}]}}}}
  node selector of a Job that ran:
    kind: batch/v1/jobs
    since: 36
    create: *suspended
    status: {startTime: "2026-01-02T03:04:05Z", conditions: [{type: Suspended, status: "True"}]}
    update: {spec: {template: {spec: {nodeSelector: {a: b}}}}}
  Job status: {kind: batch/v1/jobs, since: 32, subresource: status, update: {status: {completedIndexes: "1"}}}
  Job that is only Complete:
    kind: batch/v1/jobs
    since: 32
    subresource: status
    update: {status: {active: 1, conditions: [{type: Complete, status: "True"}]}}
  negative Job counter: {kind: batch/v1/jobs, since: 31, subresource: status, update: {status: {active: -1}}}

  quota scope:
    kind: v1/resourcequotas
    since: 33
    create: {spec: {hard: {cpu: null, memory: null, requests.storage: 1}, scopes: [VolumeAttributesClass]}}
  mountable secrets:
    kind: v1/serviceaccounts
    since: 32
    create: {metadata: {annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}
  TLS Secret without PEM:
    {kind: v1/secrets, since: 31, create: {type: kubernetes.io/tls, data: {tls.crt: YQ==, tls.key: YQ==}}}
  smaller PVC:
    kind: v1/persistentvolumeclaims
    since: 32
    status: {phase: Bound, capacity: {storage: 1Mi}}
    update: {spec: {resources: {requests: {storage: 2Mi}}}}
  data source in another namespace:
    kind: v1/persistentvolumeclaims
    since: 37
    shows: spec/dataSourceRef
    create: {spec: {dataSourceRef: {kind: PersistentVolumeClaim, name: a, namespace: b}}}
  recycled PV:
    {kind: v1/persistentvolumes, since: 31, create: {spec: {persistentVolumeReclaimPolicy: Recycle}}}
  CSINode volume limit:
    kind: storage.k8s.io/v1/csinodes
    since: 35
    create: {spec: {drivers: [{name: a, nodeID: a, allocatable: {count: 1}}]}}
    update: {spec: {drivers: [{name: a, nodeID: a, allocatable: {count: 2}}]}}

  CEL format: {<<: *policy, since: 32, create: {spec: {validations: [{expression: "format.named('uri').hasValue()"}]}}}
  CEL selectors:
    <<: *policy
    since: 32
    create: {spec: {validations: [{expression: "authorizer.requestResource.labelSelector('a').check('get').allowed()"}]}}
  CEL all: {<<: *policy, since: 33, create: {spec: {validations: [{expression: "[1].all(i, v, i < v)"}]}}}
  CEL transformList:
    {<<: *policy, since: 33, create: {spec: {variables: [{name: a, expression: "[1].transformList(i, v, v)"}]}}}
  CEL semver: {<<: *policy, since: 34, create: {spec: {matchConditions: [{name: a, expression: "isSemver('1')"}]}}}
  CEL sort: {<<: *policy, since: 35, create: {spec: {validations: [{expression: "[1].sort() == [1]"}]}}}
  CEL range: {<<: *policy, since: 35, create: {spec: {validations: [{expression: "lists.range(1) == [0]"}]}}}
  CEL sortBy: {<<: *policy, since: 35, create: {spec: {validations: [{expression: "{1: [1].sortBy(a, a)} != {}"}]}}}
  CEL names that only look new:
    <<: *policy
    since: 31
    create: {spec: {validations: [{expression: "object.a.all(format, format == 'isSemver()') && object.sort"}]}}
  CEL in a CRD:
    <<: *crd
    since: 34
    create:
      spec:
        versions:
          - <<: *version
            schema:
              openAPIV3Schema:
                type: object
                properties:
                  a: {type: array, maxItems: 1, items: {type: string, maxLength: 9, x-kubernetes-validations: [{rule: isSemver(self)}]}}
  unknown format in a CRD:
    <<: *crd
    since: 34
    create: {spec: {versions: [{<<: *version, schema: {openAPIV3Schema: {type: object, properties: {a: {type: string, format: a}}}}}]}}
  set of objects in a CRD:
    <<: *crd
    since: 37
    create:
      spec:
        versions:
          - <<: *version
            schema:
              openAPIV3Schema:
                type: object
                properties:
                  a: {type: array, x-kubernetes-list-type: set, items: {type: object, x-kubernetes-map-type: atomic}}
  cost of a rule on the name:
    <<: *crd
    since: 37
    create:
      spec:
        versions:
          - <<: *version
            schema:
              openAPIV3Schema:
                type: object
                x-kubernetes-validations: [{rule: "self.metadata.name.contains(self.metadata.generateName)"}]
  HPA with no replicas:
    kind: autoscaling/v2/horizontalpodautoscalers
    since: 37
    create:
      spec:
        minReplicas: 0
        metrics: [{type: External, external: {metric: {name: a}, target: {type: Value, value: 1}}}]
  HPA generation: {kind: autoscaling/v1/horizontalpodautoscalers, since: 37, shows: metadata/generation}
  pod-level limits from the containers:
    <<: *pod
    since: 37
    create: {spec: {resources: {requests: {cpu: 2}}, containers: [{<<: [*main, *small]}]}}
    shows: spec/resources
  image volume without a reference in a template:
    kind: apps/v1/deployments
    since: 37
    create:
      spec:
        template:
          spec:
            volumes: [{name: a, image: {}}]
            containers: [{<<: *main, volumeMounts: [{name: a, mountPath: /a}]}]
  signer of a projection in a template:
    kind: apps/v1/deployments
    since: 37
    create:
      spec:
        template:
          spec:
            containers: [{<<: *main, volumeMounts: [{name: a, mountPath: /a}]}]
            volumes:
              - name: a
                projected:
                  sources:
                    - clusterTrustBundle: {signerName: a, path: a}
                    - clusterTrustBundle: {name: "a/b", path: b}
                    - podCertificate: {signerName: a, keyType: ED25519, keyPath: c, maxExpirationSeconds: 9999999}
  sysctl of 1.37:
    <<: *pod
    since: 37
    namespace: baseline
    create: {spec: {securityContext: {sysctls: [{name: net.ipv4.tcp_notsent_lowat, value: "1"}]}}}
  capacity in negative steps:
    kind: resource.k8s.io/v1/resourceslices
    since: 37
    create:
      spec:
        devices:
          - name: a
            allowMultipleAllocations: true
            capacity: {a: {value: 4, requestPolicy: {default: 1, validRange: {min: 1, step: -1}}}}
  claim status that an update omits:
    <<: *pod
    since: 37
    create: {spec: {resourceClaims: [{name: a, resourceClaimTemplateName: a}]}}
    status: {resourceClaimStatuses: [{name: a, resourceClaimName: a}]}
    update: {status: {resourceClaimStatuses: null}}
    subresource: status
    shows: status/resourceClaimStatuses
