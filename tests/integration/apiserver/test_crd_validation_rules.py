"""CRD validation rules (x-kubernetes-validations), through kubectl."""

from tests.support.kubectl_session import Session

_CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: scalers.example.com
spec:
  group: example.com
  scope: Namespaced
  names: {plural: scalers, kind: Scaler}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations:
            - rule: self.least <= self.replicas
            - rule: self.class == oldSelf.class
              message: class is immutable
              fieldPath: .class
            properties:
              least: {type: integer}
              replicas: {type: integer}
              class: {type: string}
              name: {type: string}
              sizes:
                type: array
                maxItems: 300
                items: {type: integer}
                x-kubernetes-validations:
                - rule: self.all(x, self.all(y, x + y >= 0))
                  message: all are positive
"""
_SCALER = """
apiVersion: example.com/v1
kind: Scaler
metadata: {name: web}
spec: {least: 1, replicas: 2, class: slow, name: Web}
"""


def test_cel_rules_apply_to_create_and_update_with_ratcheting(session: Session) -> None:
    session.write("definition.yaml", _CRD)
    session.write("wrong.yaml", _CRD.replace("self.least <= self", "self.lest <= self"))
    session.write("scaler.yaml", _SCALER)
    session.write("low.yaml", _SCALER.replace("replicas: 2", "replicas: 0"))
    stricter = "name: {type: string, x-kubernetes-validations: [{rule: self == self.lowerAscii()}]}"
    session.write("stricter.yaml", _CRD.replace("name: {type: string}", stricter))
    session.play(r"""
$ kubectl create -f wrong.yaml
The CustomResourceDefinition … compilation failed: ERROR: <input>:1:5: undefined field 'lest'
 | self.lest <= self.replicas
 | ....^
[exit 1]
$ kubectl create -f definition.yaml
customresourcedefinition.apiextensions.k8s.io/scalers.example.com created
$ kubectl wait --for condition=established crd/scalers.example.com
customresourcedefinition.apiextensions.k8s.io/scalers.example.com condition met
$ kubectl create -f low.yaml
The Scaler "web" is invalid: spec: Invalid value: failed rule: self.least <= self.replicas
[exit 1]
$ kubectl create -f scaler.yaml
scaler.example.com/web created
$ kubectl patch scaler web --type merge -p '{"spec": {"class": "fast", "least": 3}}'
The Scaler "web" is invalid:
* spec: Invalid value: failed rule: self.least <= self.replicas
* spec.class: Invalid value: class is immutable
[exit 1]
$ kubectl replace -f stricter.yaml
customresourcedefinition.apiextensions.k8s.io/scalers.example.com replaced
$ kubectl patch scaler web --type merge -p '{"spec": {"replicas": 3}}'
scaler.example.com/web patched
Warning: spec.name: Invalid value: "Web": failed rule: self == self.lowerAscii()
$ kubectl patch scaler web --type merge -p '{"spec": {"name": "WEB"}}'
The Scaler "web" is invalid: spec.name: Invalid value: "WEB": failed rule: self == self.lowerAscii()
[exit 1]
$ kubectl delete -f definition.yaml
customresourcedefinition.apiextensions.k8s.io "scalers.example.com" deleted
""")


def test_expensive_cel_rules_are_enforced(session: Session) -> None:
    """Expensive rules are evaluated concurrently with other requests, and repeatedly."""
    crd = _CRD.replace("example.com", "slow.example.com")
    session.write("definition.yaml", crd)
    scaler = _SCALER.replace("example.com", "slow.example.com")
    for name, last in (("positive", 1), ("negative", -200)):
        sizes = [*range(199), last]
        session.write(f"{name}.yaml", scaler.replace("name: Web", f"name: web, sizes: {sizes}"))
    session.play("""
$ kubectl create -f definition.yaml
customresourcedefinition.apiextensions.k8s.io/scalers.slow.example.com created
$ kubectl wait --for condition=established crd/scalers.slow.example.com
customresourcedefinition.apiextensions.k8s.io/scalers.slow.example.com condition met
$ kubectl create -f negative.yaml
The Scaler "web" is invalid: spec.sizes: Invalid value: all are positive
[exit 1]
$ kubectl create -f positive.yaml
scaler.slow.example.com/web created
$ kubectl get scaler web -o jsonpath={.metadata.generation}{.metadata.managedFields[*].operation}
1Update
$ kubectl replace -f negative.yaml
The Scaler "web" is invalid: spec.sizes: Invalid value: all are positive
[exit 1]
""")
