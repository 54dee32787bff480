"""Valid objects for the fuzzer to mutate."""

from functools import cache
from typing import Any

import orjson
import yaml

from pybernetes.schema.types import Type
from tests.support.sample_kinds import certificate_request
from tests.support.signer_objects import certificate, stub_request

_POD = """
containers: [{name: c, image: nginx, ports: [{containerPort: 80, name: http}], env: [{name: A}],
  resources: {requests: {cpu: 10m}, limits: {memory: 1Gi}},
  volumeMounts: [{name: v, mountPath: /v}],
  livenessProbe: {httpGet: {path: /, port: http}}}]
initContainers: [{name: i, image: busybox, command: [a, b]}]
volumes: [{name: v, emptyDir: {}}, {name: w, configMap: {name: m, items: [{key: a, path: b}]}}]
tolerations: [{key: a, operator: Exists, effect: NoSchedule}]
nodeSelector: {a: b}
affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms:
  [{matchExpressions: [{key: a, operator: In, values: [b]}]}]}}}
terminationGracePeriodSeconds: 0
"""
_WEBHOOKS = (
    "webhooks: [{name: a.b.c, sideEffects: None, admissionReviewVersions: [v1],"
    " clientConfig: {url: 'https://127.0.0.1:1/a'}, failurePolicy: Ignore, rules: [{apiGroups:"
    " [a.b], apiVersions: [v1], operations: [CREATE], resources: [things]}]}]"
)
_TEXTS = {
    "core.v1.ConfigMap": "data: {a: b}\nbinaryData: {c: AAAA}",
    "core.v1.Secret": "data: {a: AAAA}\nstringData: {b: c}\ntype: Opaque",
    "core.v1.Namespace": "metadata: {labels: {a: b}}",
    "core.v1.Node": "spec: {unschedulable: true, taints: [{key: a, effect: NoExecute}]}",
    "core.v1.Service": (
        "spec: {selector: {a: b}, type: NodePort, ports: [{name: x, port: 80, targetPort: http}]}"
    ),
    "core.v1.Endpoints": "subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}]}]",
    "core.v1.Event": "involvedObject: {kind: Pod, name: one, namespace: fuzz}\nreason: A",
    "core.v1.ServiceAccount": "secrets: [{name: a}]",
    "core.v1.ResourceQuota": "spec: {hard: {pods: 10}}",
    "core.v1.LimitRange": "spec: {limits: [{type: Container, default: {cpu: 1}}]}",
    "core.v1.PersistentVolumeClaim": (
        "spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}"
    ),
    "core.v1.PersistentVolume": (
        "spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /a}}"
    ),
    "core.v1.Binding": "target: {kind: Node, name: one}",
    "batch.v1.CronJob": (
        "spec: {schedule: '* * * * *', jobTemplate: {spec: {template: {spec: {restartPolicy: Never,"
        " containers: [{name: c, image: i}]}}}}}"
    ),
    "batch.v1.Job": (
        "spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}"
    ),
    "autoscaling.v1.Scale": "spec: {replicas: 2}",
    "autoscaling.v2.HorizontalPodAutoscaler": (
        "spec: {maxReplicas: 3, scaleTargetRef: {kind: Deployment, name: one, apiVersion: apps/v1},"
        " metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization,"
        " averageUtilization: 50}}}]}"
    ),
    "autoscaling.v1.HorizontalPodAutoscaler": (
        "spec: {maxReplicas: 3, scaleTargetRef: {kind: Deployment, name: one, apiVersion: apps/v1}}"
    ),
    "networking.v1.Ingress": (
        "spec: {rules: [{host: a.b, http: {paths: [{path: /, pathType: Prefix, backend: {service:"
        " {name: a, port: {number: 80}}}}]}}]}"
    ),
    "networking.v1.NetworkPolicy": (
        "spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.0.0.0/8}}]}]}"
    ),
    "policy.v1.PodDisruptionBudget": "spec: {minAvailable: 1, selector: {matchLabels: {a: b}}}",
    "rbac.v1.Role": "rules: [{apiGroups: ['*'], resources: ['*'], verbs: [get]}]",
    "rbac.v1.ClusterRole": "rules: [{apiGroups: ['*'], resources: ['*'], verbs: [get]}]",
    "rbac.v1.RoleBinding": (
        "roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: one}\n"
        "subjects: [{kind: User, name: a, apiGroup: rbac.authorization.k8s.io}]"
    ),
    "rbac.v1.ClusterRoleBinding": (
        "roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: one}"
    ),
    "coordination.v1.Lease": "spec: {holderIdentity: a, leaseDurationSeconds: 10}",
    "discovery.v1.EndpointSlice": "addressType: IPv4\nendpoints: [{addresses: [10.0.0.1]}]",
    "storage.v1.StorageClass": "provisioner: a.b/c",
    "scheduling.v1.PriorityClass": "value: 10",
    "authentication.v1.TokenReview": "spec: {token: abc}",
    "authorization.v1.SubjectAccessReview": (
        "spec: {user: a, resourceAttributes: {verb: get, resource: pods}}"
    ),
    "apps.v1.ControllerRevision": "revision: 3\ndata: {any: [thing]}",
    "authorization.v1.SelfSubjectAccessReview": (
        "spec: {resourceAttributes: {verb: get, resource: pods}}"
    ),
    "authorization.v1.SelfSubjectRulesReview": "spec: {namespace: fuzz}",
    "authorization.v1.LocalSubjectAccessReview": (
        "spec: {user: a, resourceAttributes: {verb: get, resource: pods, namespace: fuzz}}"
    ),
    "authentication.v1.SelfSubjectReview": "{}",
    "events.v1.Event": (
        "{action: a, reason: b, type: Normal, eventTime: '2026-01-31T12:00:00.000000Z',"
        " reportingController: a/b, reportingInstance: c, regarding: {kind: Pod, name: one,"
        " namespace: fuzz}}"
    ),
    "networking.v1.IngressClass": "spec: {controller: a.b/c}",
    "networking.v1.IPAddress": "spec: {parentRef: {resource: services, name: a, namespace: b}}",
    "networking.v1.ServiceCIDR": "spec: {cidrs: [10.200.0.0/24]}",
    "node.v1.RuntimeClass": "handler: runc",
    "storage.v1.CSIDriver": "spec: {attachRequired: false}",
    "storage.v1.CSINode": "spec: {drivers: [{name: a.b, nodeID: c, topologyKeys: [d/e]}]}",
    "storage.v1.CSIStorageCapacity": "storageClassName: one\ncapacity: 1Gi",
    "storage.v1.VolumeAttachment": (
        "spec: {attacher: a.b, nodeName: one, source: {persistentVolumeName: one}}"
    ),
    "storage.v1.VolumeAttributesClass": "driverName: a.b\nparameters: {a: b}",
    "admissionregistration.v1.ValidatingAdmissionPolicy": (
        "spec: {validations: [{expression: 'true'}], matchConstraints: {resourceRules:"
        " [{apiGroups: [a.b], apiVersions: [v1], operations: [CREATE], resources: [things]}]}}"
    ),
    "admissionregistration.v1.ValidatingAdmissionPolicyBinding": (
        "spec: {policyName: one, validationActions: [Deny]}"
    ),
    "admissionregistration.v1.MutatingAdmissionPolicy": (
        "spec: {mutations: [{patchType: JSONPatch, jsonPatch: {expression: '[JSONPatch{}]'}}],"
        " reinvocationPolicy: Never, matchConstraints: {resourceRules: [{apiGroups: [a.b],"
        " apiVersions: [v1], operations: [CREATE], resources: [things]}]}}"
    ),
    "admissionregistration.v1.MutatingAdmissionPolicyBinding": "spec: {policyName: one}",
    "apiextensions.v1.CustomResourceDefinition": (
        "metadata: {name: things.a.b}\n"
        "spec: {group: a.b, scope: Namespaced, names: {plural: things, kind: Thing}, versions:"
        " [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}"
    ),
    "apiregistration.v1.APIService": (
        "metadata: {name: v1.a.b}\n"
        "spec: {group: a.b, version: v1, groupPriorityMinimum: 100, versionPriority: 10}"
    ),
    "admissionregistration.v1.ValidatingWebhookConfiguration": _WEBHOOKS,
    "admissionregistration.v1.MutatingWebhookConfiguration": _WEBHOOKS,
    "flowcontrol.v1.FlowSchema": (
        "spec: {priorityLevelConfiguration: {name: one}, matchingPrecedence: 5, rules: [{subjects:"
        " [{kind: User, user: {name: a}}], resourceRules: [{verbs: [get], apiGroups: [''],"
        " resources: [pods], namespaces: [a]}]}]}"
    ),
    "flowcontrol.v1.PriorityLevelConfiguration": (
        "spec: {type: Limited, limited: {nominalConcurrencyShares: 5,"
        " limitResponse: {type: Reject}}}"
    ),
    "resource.v1.DeviceClass": "spec: {selectors: [{cel: {expression: 'true'}}]}",
    "resource.v1.ResourceClaim": (
        "spec: {devices: {requests: [{name: a, exactly: {deviceClassName: one}}]}}"
    ),
    "resource.v1.ResourceClaimTemplate": (
        "spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: one}}]}}}"
    ),
    "resource.v1.ResourceSlice": (
        "spec: {driver: a.b, nodeName: one, pool: {name: a, generation: 1,"
        " resourceSliceCount: 1}, devices: [{name: a}]}"
    ),
    "resource.v1.DeviceTaintRule": "spec: {taint: {key: a, effect: NoSchedule}}",
    "storagemigration.v1.StorageVersionMigration": "spec: {resource: {resource: secrets}}",
    "meta.v1.DeleteOptions": "propagationPolicy: Background\ngracePeriodSeconds: 0",
}


@cache
def _encoded_example(name: str) -> bytes | None:
    pod = yaml.load(_POD, yaml.CSafeLoader)
    example: Any
    if name == "core.v1.Pod":
        example = {"metadata": {"labels": {"a": "b"}}, "spec": pod}
    elif name in ("apps.v1.Deployment", "apps.v1.ReplicaSet", "apps.v1.StatefulSet"):
        example = {"spec": _workload(pod) | {"replicas": 1}}
        if name.endswith("StatefulSet"):
            example["spec"]["serviceName"] = "one"
    elif name == "apps.v1.DaemonSet":
        example = {"spec": _workload(pod)}
    elif name == "core.v1.ReplicationController":
        example = {"spec": _workload(pod) | {"selector": {"a": "b"}}}
    elif name == "core.v1.PodTemplate":
        example = {"template": {"metadata": {"labels": {"a": "b"}}, "spec": pod}}
    elif name == "certificates.v1.CertificateSigningRequest":
        request = {"request": certificate_request(), "signerName": "a.b/c"}
        example = {"spec": request | {"usages": ["client auth"]}}
    elif name == "certificates.v1.ClusterTrustBundle":
        example = {"spec": {"trustBundle": certificate()}}
    elif name == "certificates.v1.PodCertificateRequest":
        kinds = ("pod", "serviceAccount", "node")
        identity = {kind + key: "one" for kind in kinds for key in ("Name", "UID")}
        example = {"spec": {"signerName": "a.b/c", "stubPKCS10Request": stub_request(), **identity}}
    elif name in _TEXTS:
        example = yaml.load(_TEXTS[name], yaml.CSafeLoader)
    else:
        return None
    return orjson.dumps(example)


def _workload(pod: Any) -> dict[str, Any]:
    return {
        "selector": {"matchLabels": {"a": "b"}},
        "template": {"metadata": {"labels": {"a": "b"}}, "spec": pod},
    }


def template(type_: Type) -> Any:
    """Return a new valid object of a type; None where there is no example."""
    encoded = _encoded_example(type_.name)
    if encoded is None:
        return None
    return {"apiVersion": type_.api_version, "kind": type_.short_name, **orjson.loads(encoded)}
