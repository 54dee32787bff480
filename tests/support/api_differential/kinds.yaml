# The kinds that tests/conformance/kinds.yaml lacks, in its format.
v1/namespaces: {cluster: true}
v1/bindings: {target: {kind: Node, name: a}}
authentication.k8s.io/v1/selfsubjectreviews: {cluster: true}
authentication.k8s.io/v1/tokenreviews: {cluster: true, spec: {token: a}}
authorization.k8s.io/v1/localsubjectaccessreviews:
  name: ""
  spec: {user: a, resourceAttributes: {verb: get, resource: pods, namespace: $namespace}}
authorization.k8s.io/v1/selfsubjectaccessreviews:
  cluster: true
  name: ""
  spec: {resourceAttributes: {verb: get, resource: pods}}
authorization.k8s.io/v1/selfsubjectrulesreviews: {cluster: true, name: "", spec: {namespace: a}}
authorization.k8s.io/v1/subjectaccessreviews:
  cluster: true
  name: ""
  spec: {user: a, nonResourceAttributes: {verb: get, path: /healthz}}
differential.example.com/v1/widgets:
  spec: {replicas: 1, selector: {matchLabels: {app: web}}}
