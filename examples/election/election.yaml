# One candidate on each node, named after the node.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: election}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: election}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: election}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [election]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: election}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: election}
subjects: [{kind: ServiceAccount, name: election}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: election}
spec:
  selector: {matchLabels: {app: election}}
  template:
    metadata: {labels: {app: election}}
    spec:
      serviceAccountName: election
      terminationGracePeriodSeconds: 1
      containers:
        - name: candidate
          image: election:naive
          env: [{name: NODE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
