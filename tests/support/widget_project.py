"""The manifests of a project in kubebuilder's style, for widget_operator.py."""

GROUP = "deployed.example.com"
MANIFESTS = """
apiVersion: apps/v1
kind: Deployment
metadata: {name: widgets, namespace: widgets-system, creationTimestamp: null}
spec:
  selector: {matchLabels: {app: widgets}}
  template:
    metadata: {labels: {app: widgets}}
    spec:
      serviceAccountName: manager
      containers:
        - {name: kube-rbac-proxy, image: proxy, ports: [{containerPort: 8443}]}
        - name: operator
          image: widgets
          command: [/manager, --leader-elect]
          args: [--config=/etc/widgets/color, --color=$(color)]
          ports: [{name: hooks, containerPort: 9443}]
          resources: {limits: {cpu: 2}}
          envFrom: [{configMapRef: {name: settings}}]
          env:
            - {name: WEBHOOK_CERT_DIR, value: /widget-certs}
            - {name: GREETING, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: CPUS, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1}}}
          volumeMounts:
            - {name: cert, mountPath: /widget-certs}
            - {name: settings, mountPath: /etc/widgets/color, subPath: color}
      volumes:
        - {name: cert, secret: {secretName: webhook-cert}}
        - {name: settings, configMap: {name: settings}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: widgets-system}
data: {color: red, size: large}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: manager, namespace: widgets-system}}
---
apiVersion: rbac.authorization.k8s.io/v1beta1
kind: ClusterRoleBinding
metadata: {name: widgets}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: ServiceAccount, name: manager, namespace: widgets-system}]
---
apiVersion: v1
kind: Service
metadata: {name: hooks, namespace: widgets-system}
spec: {selector: {app: widgets}, ports: [{port: 443, targetPort: hooks}]}
---
{apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: serving}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: widgets}
webhooks:
  - name: widgets.deployed.example.com
    clientConfig: {service: {name: hooks, namespace: widgets-system, path: /validate}}
    rules:
      - apiGroups: ["*"]
        apiVersions: ["*"]
        resources: [widgets, configmaps]
        operations: [CREATE]
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 30
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.deployed.example.com}
spec:
  group: deployed.example.com
  scope: Namespaced
  names: {plural: widgets, kind: Widget}
  conversion:
    strategy: Webhook
    webhook:
      conversionReviewVersions: [v1]
      clientConfig:
        caBundle: Cg==
        service: {name: hooks, namespace: widgets-system, path: /convert}
  versions:
    - name: v1
      served: true
      storage: true
      subresources: {status: {}}
      schema: &any {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
    - {name: v2, served: true, storage: false, schema: *any}
"""
