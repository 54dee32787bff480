"""Built-in admission plugins and admission policies, through kubectl."""

import pytest

from tests.support.kubectl_session import Session

POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: replicas}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints:
    resourceRules:
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments]}
  matchConditions:
  - {name: not-ours, expression: "!request.userInfo.username.startsWith('system:')"}
  variables:
  - {name: most, expression: "int(params.data.most)"}
  validations:
  - expression: object.spec.replicas <= variables.most
    messageExpression: "'at most ' + params.data.most + ' in ' + namespaceObject.metadata.name"
    reason: Forbidden
  auditAnnotations:
  - {key: replicas, valueExpression: string(object.spec.replicas)}
"""
BINDING = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {{name: {name}}}
spec:
  policyName: replicas
  validationActions: [{action}]
  paramRef: {{name: {params}, parameterNotFoundAction: Deny}}
  matchResources:
    namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}
"""
MUTATING_POLICY = """
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: owner}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [configmaps]}
  reinvocationPolicy: IfNeeded
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration:
      expression: >
        Object{metadata: Object.metadata{labels: {"owner": request.namespace}}}
  - patchType: JSONPatch
    jsonPatch:
      expression: >
        has(object.data) && 'a/b' in object.data ? [] + [JSONPatch{op: "remove",
        path: "/data/" + jsonpatch.escapeKey("a/b")}] : [JSONPatch{op: "test", path: "/kind",
        value: "none"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: owner}
spec:
  policyName: owner
  matchResources:
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: NAMESPACE}}
"""
POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {hostPID: true, containers: [{name: web, image: "nginx:1"}], priorityClassName: urgent}
"""


def test_validating_policy_checks_deployments_against_params(session: Session) -> None:
    session.write("policy.yaml", POLICY)
    for name, params, action in (("strict", "limits", "Deny"), ("hint", "hints", "Warn")):
        text = BINDING.format(name=name, params=params, action=action, namespace=session.namespace)
        session.write(f"{name}.yaml", text)
    session.play(f"""
$ kubectl apply -f policy.yaml -f strict.yaml
validatingadmissionpolicy.admissionregistration.k8s.io/replicas created
validatingadmissionpolicybinding.admissionregistration.k8s.io/strict created
$ kubectl get validatingadmissionpolicybindings strict
NAME     POLICYNAME   PARAMREF   AGE
strict   replicas     */limits   …
$ kubectl create deployment web --image=nginx:1 --replicas=3
error: failed to create deployment: deployments.apps "web" is forbidden: \
ValidatingAdmissionPolicy 'replicas' with binding 'strict' denied request: failed to configure \
binding: no params found for policy binding with `Deny` parameterNotFoundAction
[exit 1]
$ kubectl create configmap limits --from-literal=most=2
configmap/limits created
$ kubectl get configmap limits -o name
configmap/limits
$ kubectl create deployment web --image=nginx:1 --replicas=3
error: failed to create deployment: deployments.apps "web" is forbidden: \
ValidatingAdmissionPolicy 'replicas' with binding 'strict' denied request: at most 2 in \
{session.namespace}
[exit 1]
$ kubectl create deployment web --image=nginx:1 --replicas=2
deployment.apps/web created
$ kubectl create configmap hints --from-literal=most=1
configmap/hints created
$ kubectl apply -f hint.yaml
validatingadmissionpolicybinding.admissionregistration.k8s.io/hint created
$ kubectl get validatingadmissionpolicybindings -o name
validatingadmissionpolicybinding.admissionregistration.k8s.io/hint
validatingadmissionpolicybinding.admissionregistration.k8s.io/strict
$ kubectl set image deployment/web nginx=nginx:2
deployment.apps/web image updated
Warning: Validation failed for ValidatingAdmissionPolicy 'replicas' with binding 'hint': at most 1 \
in {session.namespace}
$ kubectl delete -f policy.yaml -f strict.yaml -f hint.yaml
…
""")


def test_mutating_policy_patches_objects(session: Session) -> None:
    session.write("policy.yaml", MUTATING_POLICY.replace("NAMESPACE", session.namespace))
    session.play(f"""
$ kubectl apply -f policy.yaml
mutatingadmissionpolicy.admissionregistration.k8s.io/owner created
mutatingadmissionpolicybinding.admissionregistration.k8s.io/owner created
$ kubectl get mutatingadmissionpolicybindings owner -o name
mutatingadmissionpolicybinding.admissionregistration.k8s.io/owner
$ kubectl create configmap one --from-literal=a=b
configmap/one created
$ kubectl get configmap one -o "jsonpath={{.metadata.labels}} {{.data}}"
{{"owner":"{session.namespace}"}} {{"a":"b"}}
$ kubectl label configmap one owner-
configmap/one unlabeled
$ kubectl get configmap one -o "jsonpath={{.metadata.labels}}"
{{"owner":"{session.namespace}"}}
$ kubectl delete -f policy.yaml
…
""")


@pytest.mark.parametrize(
    ("expression", "message"),
    [
        (
            "object.spec.replicas +",
            "compilation failed: ERROR: <input>:1:23: Syntax error: mismatched input '<EOF>' …",
        ),
        ("1 + 1", "must evaluate to bool but got int"),
        ("variables.none", "compilation failed: ERROR: <input>:1:1: undeclared reference to …"),
    ],
)
def test_policy_with_an_invalid_expression_is_rejected(
    session: Session, expression: str, message: str
) -> None:
    text = POLICY.replace("object.spec.replicas <= variables.most", expression)
    text = text.replace('  - {name: most, expression: "int(params.data.most)"}\n', "  []\n")
    session.write("policy.yaml", text.replace("variables:\n  []", "variables: []"))
    session.play(f"""
$ kubectl apply -f policy.yaml
The ValidatingAdmissionPolicy "replicas" is invalid: spec.validations[0].expression: Invalid value: \
"{expression}": {message}
[exit 1]
""")


def test_pod_security_and_priority_admission(session: Session) -> None:
    session.write("pod.yaml", POD)
    violation = "host namespaces (hostPID=true)"
    session.play(f"""
$ kubectl apply -f pod.yaml
Error from server (Forbidden): error when creating "pod.yaml": pods "web" is forbidden: no \
PriorityClass with name urgent was found
[exit 1]
$ kubectl create priorityclass urgent --value=7
priorityclass.scheduling.k8s.io/urgent created
$ kubectl apply -f pod.yaml
pod/web created
$ kubectl get pod web -o "jsonpath={{.spec.priority}} {{.spec.tolerations[*].tolerationSeconds}}"
7 300 300
$ kubectl label namespace {session.namespace} pod-security.kubernetes.io/enforce=baseline
namespace/{session.namespace} labeled
Warning: existing pods in namespace "{session.namespace}" violate the new PodSecurity enforce \
level "baseline:latest"
Warning: web: host namespaces
$ kubectl get namespace {session.namespace} -o name
namespace/{session.namespace}
$ kubectl replace --force --grace-period=0 -f pod.yaml
…pods "web" is forbidden: violates PodSecurity "baseline:latest": {violation}
[exit 1]
$ kubectl get priorityclasses
NAME                      VALUE        GLOBAL-DEFAULT   AGE   PREEMPTIONPOLICY
system-cluster-critical   2000000000   false            …     PreemptLowerPriority
system-node-critical      2000001000   false            …     PreemptLowerPriority
urgent                    7            false            …     PreemptLowerPriority
$ kubectl delete priorityclass system-node-critical
Error from server (Forbidden): priorityclasses.scheduling.k8s.io "system-node-critical" is \
forbidden: this is a system priority class and cannot be deleted
[exit 1]
""")


def test_policy_status_reports_type_checking_warnings(session: Session) -> None:
    text = POLICY.replace("<= variables.most", "> '1'").replace("name: replicas", "name: odd", 1)
    session.write("policy.yaml", text)
    path = "{.status.typeChecking.expressionWarnings[*].fieldRef}"
    session.play(f"""
$ kubectl apply -f policy.yaml
validatingadmissionpolicy.admissionregistration.k8s.io/odd created
$ kubectl wait validatingadmissionpolicy/odd --for=jsonpath={{.status.observedGeneration}}=1
validatingadmissionpolicy.admissionregistration.k8s.io/odd condition met
$ kubectl get validatingadmissionpolicy odd -o jsonpath={path}
spec.validations[0].expression
$ kubectl delete -f policy.yaml
…
""")


BUDGET_CRD = """
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: budgets.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {kind: Budget, plural: budgets}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec: {type: object, properties: {most: {type: integer}, tier: {type: string}}}
"""
BUDGET_POLICIES = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: budgets}
spec:
  paramKind: {apiVersion: example.com/v1, kind: Budget}
  matchConstraints:
    resourceRules:
    - {apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [budgets]}
  validations:
  - {expression: object.spec.most < params.spec.most, message: that is too much}
  - {expression: "object.spec.most > 0 || object.spec.none > 0"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: budgets}
spec:
  policyName: budgets
  validationActions: [Deny]
  paramRef: {selector: {matchLabels: {limit: all}}, parameterNotFoundAction: Allow}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: budgets}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [example.com], apiVersions: [v1], operations: [CREATE], resources: [budgets]}
  reinvocationPolicy: Never
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration: {expression: "Object{spec: Object.spec{tier: 'gold'}}"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: budgets}
spec: {policyName: budgets}
"""


def test_policies_match_custom_resources_and_use_them_as_params(session: Session) -> None:
    session.write("custom.yaml", BUDGET_CRD)
    session.write("policies.yaml", BUDGET_POLICIES)
    for name, most, labels in (("all", 10, "{limit: all}"), ("a", 5, "{}"), ("b", 50, "{}")):
        metadata = f"metadata: {{name: {name}, labels: {labels}}}"
        text = f"apiVersion: example.com/v1\nkind: Budget\n{metadata}\nspec: {{most: {most}}}\n"
        session.write(f"{name}.yaml", text)
    session.play("""
$ kubectl apply -f custom.yaml
customresourcedefinition.apiextensions.k8s.io/budgets.example.com created
$ kubectl wait --for=condition=Established crd/budgets.example.com
customresourcedefinition.apiextensions.k8s.io/budgets.example.com condition met
$ kubectl apply -f policies.yaml
…
$ kubectl get validatingadmissionpolicy budgets -o \
jsonpath={.status.typeChecking.expressionWarnings[*].warning}
example.com/v1, Kind=Budget: ERROR: <input>:1:36: undefined field 'none'
 | object.spec.most > 0 || object.spec.none > 0
 | ...................................^
$ kubectl get mutatingadmissionpolicybindings budgets -o name
mutatingadmissionpolicybinding.admissionregistration.k8s.io/budgets
$ kubectl apply -f all.yaml
budget.example.com/all created
$ kubectl get budgets all -o name
budget.example.com/all
$ kubectl apply -f a.yaml
budget.example.com/a created
$ kubectl get budget a -o jsonpath={.spec}
{"most":5,"tier":"gold"}
$ kubectl apply -f b.yaml
The budgets "b" is invalid: : ValidatingAdmissionPolicy 'budgets' with binding 'budgets' denied \
request: that is too much
[exit 1]
$ kubectl delete -f policies.yaml -f custom.yaml
…
""")
