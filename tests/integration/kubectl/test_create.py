"""Every generator of `kubectl create`, and run, expose and autoscale."""

from tests.support.kubectl_session import Session


def test_create_workloads_pdbs_priority_classes_and_quotas(session: Session) -> None:
    session.play("""
$ kubectl create deployment web --image=nginx:1 --replicas=2 --port=80
deployment.apps/web created
$ kubectl create deployment web --image=nginx:1
error: failed to create deployment: deployments.apps "web" already exists
[exit 1]
$ kubectl get deploy web -o jsonpath={.spec.replicas},{.spec.template.spec.containers[0].ports}
2,[{"containerPort":80,"protocol":"TCP"}]
$ kubectl create job once --image=busybox:1 -- echo hi
job.batch/once created
$ kubectl create cronjob often --image=busybox:1 --schedule='*/1 * * * *' -- date
cronjob.batch/often created
$ kubectl create job now --from=cronjob/often
job.batch/now created
$ kubectl get job now -o jsonpath={.metadata.annotations}{.metadata.ownerReferences[0].kind}
{"cronjob.kubernetes.io/instantiate":"manual"}CronJob
$ kubectl create cronjob never --image=busybox:1 --schedule='61 * * * *'
error: failed to create cronjob: CronJob.batch "never" is invalid: spec.schedule: Invalid value: "61 * * * *": end of range (61) above maximum (59): 61
[exit 1]
$ kubectl create pdb budget --selector=app=web --min-available=50%
poddisruptionbudget.policy/budget created
$ kubectl create priorityclass high --value=1000 --description=important
priorityclass.scheduling.k8s.io/high created
$ kubectl create quota some --hard=cpu=1,pods=2
resourcequota/some created
$ kubectl create quota some --hard=pods=2
error: failed to create quota: resourcequotas "some" already exists
[exit 1]
""")


def test_create_services_and_ingresses(session: Session) -> None:
    session.play("""
$ kubectl create service clusterip inner --tcp=5678:8080
service/inner created
$ kubectl create service clusterip headless --clusterip=None
service/headless created
$ kubectl create service nodeport outer --tcp=80:8080 --node-port=30123
service/outer created
$ kubectl create service nodeport other --tcp=80:8080 --node-port=30123
error: failed to create NodePort service: Service "other" is invalid: spec.ports[0].nodePort: Invalid value: 30123: provided port is already allocated
[exit 1]
$ kubectl create service loadbalancer balanced --tcp=80:8080
service/balanced created
$ kubectl create service externalname elsewhere --external-name=example.com
service/elsewhere created
$ kubectl get services --no-headers -o custom-columns=N:.metadata.name,T:.spec.type,P:.spec.ports[0].nodePort,E:.spec.externalName
balanced    LoadBalancer   3…   <none>
elsewhere   ExternalName   <none>   example.com
headless    ClusterIP      <none>   <none>
inner       ClusterIP      <none>   <none>
outer       NodePort       30123   <none>
$ kubectl create ingress way --rule="example.com/*=inner:5678,tls=cert" --class=front --default-backend=inner:5678
ingress.networking.k8s.io/way created
$ kubectl get ingress way
NAME   CLASS   HOSTS         ADDRESS   PORTS     AGE
way    front   example.com             80, 443   …
""")


def test_create_config_maps_secrets_and_namespaces(session: Session) -> None:
    session.write("colours.txt", "red\n")
    session.play("""
$ kubectl create configmap settings --from-literal=size=big --from-file=colours.txt
configmap/settings created
$ kubectl get cm settings -o jsonpath={.data}
{"colours.txt":"red\\n","size":"big"}
$ kubectl create configmap settings --from-literal=size=small --dry-run=server
error: failed to create configmap: configmaps "settings" already exists
[exit 1]
$ kubectl create secret generic password --from-literal=word=hunter2
secret/password created
$ kubectl get secret password -o go-template='{{.data.word | base64decode}}'
hunter2
$ kubectl create secret docker-registry pull --docker-server=r.example.com --docker-username=u --docker-password=p
secret/pull created
$ kubectl get secret pull
NAME   TYPE                             DATA   AGE
pull   kubernetes.io/dockerconfigjson   1      …
$ kubectl create serviceaccount robot
serviceaccount/robot created
$ kubectl create namespace elsewhere
namespace/elsewhere created
$ kubectl create namespace Elsewhere
The Namespace "Elsewhere" is invalid: metadata.name: Invalid value: "Elsewhere": a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')
[exit 1]
""")


def test_a_tls_secret_holds_its_key_and_certificate(session: Session) -> None:
    files = session.server.certificates["kube-apiserver"]
    session.play(f"""
$ kubectl create secret tls cert --cert={files.cert} --key={files.key}
secret/cert created
$ kubectl get secret cert
NAME   TYPE                DATA   AGE
cert   kubernetes.io/tls   2      …
""")


def test_create_roles_and_bindings(session: Session) -> None:
    session.play("""
$ kubectl create role reader --verb=get,list --resource=pods,deployments.apps
role.rbac.authorization.k8s.io/reader created
$ kubectl create role reader2 --verb=get --resource=unheard-of
the server doesn't have a resource type "unheard-of"
[exit 1]
$ kubectl create rolebinding readers --role=reader --user=bob --serviceaccount=default:default
rolebinding.rbac.authorization.k8s.io/readers created
$ kubectl create clusterrole nodes-reader --verb=get --resource=nodes
clusterrole.rbac.authorization.k8s.io/nodes-reader created
$ kubectl create clusterrole logs-reader --verb=get --non-resource-url='/logs/*'
clusterrole.rbac.authorization.k8s.io/logs-reader created
$ kubectl create clusterrole all-readers --aggregation-rule=read=all
clusterrole.rbac.authorization.k8s.io/all-readers created
$ kubectl create clusterrolebinding nodes-readers --clusterrole=nodes-reader --group=viewers
clusterrolebinding.rbac.authorization.k8s.io/nodes-readers created
$ kubectl set subject rolebinding readers --group=admins
rolebinding.rbac.authorization.k8s.io/readers subjects updated
$ kubectl get rolebinding readers -o wide
NAME      ROLE          AGE   USERS   GROUPS   SERVICEACCOUNTS
readers   Role/reader   …    bob     admins   default/default
""")


def test_run_expose_and_autoscale(session: Session) -> None:
    session.play("""
$ kubectl run shell --image=busybox:1 --env=A=b --labels=tier=front --port=80 --command -- sleep 5
pod/shell created
$ kubectl run shell2 --image=busybox:1 --dry-run=server -o name
pod/shell2
$ kubectl run shell3 --image=busybox:1 --dry-run=client -o jsonpath={.spec.containers[0].name}
shell3
$ kubectl get pods
NAME    READY   STATUS    RESTARTS   AGE
shell   0/1     Pending   0          …
$ kubectl expose pod shell --target-port=8080
service/shell exposed
$ kubectl get service shell -o jsonpath={.spec.selector}{.spec.ports}
{"tier":"front"}[{"port":80,"protocol":"TCP","targetPort":8080}]
$ kubectl create deployment web --image=nginx:1
deployment.apps/web created
$ kubectl expose deployment web --port=80 --name=front --type=NodePort
service/front exposed
$ kubectl expose deployment none --port=80
Error from server (NotFound): deployments.apps "none" not found
[exit 1]
$ kubectl autoscale deployment web --min=1 --max=3 --cpu-percent=80
horizontalpodautoscaler.autoscaling/web autoscaled…
$ kubectl get hpa
NAME   REFERENCE        TARGETS              MINPODS   MAXPODS   REPLICAS   AGE
web    Deployment/web   cpu: <unknown>/80%   1         3         0          …
$ kubectl get horizontalpodautoscalers.v1.autoscaling web -o jsonpath={.spec.targetCPUUtilizationPercentage}
80
""")


def test_discouraged_fields_are_accepted_with_a_warning(session: Session) -> None:
    duplicate_env = '[{"name":"a","image":"x","env":[{"name":"A"},{"name":"A"}]}]'
    session.write("pod.yaml", POD.replace("CONTAINERS", duplicate_env))
    session.play("""
$ kubectl create -f pod.yaml
pod/odd.name created
Warning: metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]
Warning: spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply
$ kubectl create ingress old --rule="example.com/*=front:80" --annotation=kubernetes.io/ingress.class=nginx
ingress.networking.k8s.io/old created
Warning: annotation "kubernetes.io/ingress.class" is deprecated, please use 'spec.ingressClassName' instead
""")


POD = """
apiVersion: v1
kind: Pod
metadata: {name: odd.name}
spec: {containers: CONTAINERS}
"""


def test_decoding_errors_match_those_of_go(session: Session) -> None:
    session.write(
        "secret.json",
        '{"apiVersion":"v1","kind":"Secret","metadata":{"name":"s"},"data":{"a":"YQ="}}',
    )
    session.write("list.yaml", POD.replace("CONTAINERS", "{name: a}"))
    session.write(
        "port.yaml", POD.replace("CONTAINERS", '[{name: a, ports: [{containerPort: "80"}]}]')
    )
    session.write(
        "amount.yaml", POD.replace("CONTAINERS", "[{name: a, resources: {limits: {cpu: ab}}}]")
    )
    session.play("""
$ kubectl create -f secret.json
Error from server (BadRequest): error when creating "secret.json": Secret in version "v1" cannot be handled as a Secret: illegal base64 data at input byte 3
[exit 1]
$ kubectl create -f list.yaml
Error from server (BadRequest): error when creating "list.yaml": Pod in version "v1" cannot be handled as a Pod: json: cannot unmarshal object into Go struct field PodSpec.spec.containers of type []v1.Container
[exit 1]
$ kubectl create -f port.yaml
Error from server (BadRequest): error when creating "port.yaml": Pod in version "v1" cannot be handled as a Pod: json: cannot unmarshal string into Go struct field ContainerPort.spec.containers.ports.containerPort of type int32
[exit 1]
$ kubectl create -f amount.yaml
Error from server (BadRequest): error when creating "amount.yaml": Pod in version "v1" cannot be handled as a Pod: quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'
[exit 1]
""")


def test_oversized_objects_are_rejected(session: Session) -> None:
    for name, size in (("long", 1_100_000), ("longer", 4_000_000)):
        tree = f'{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}"}},"data":{{"a":"{"x" * size}"}}}}'
        session.write(f"{name}.json", tree)
    session.play("""
$ kubectl create -f long.json
The ConfigMap "long" is invalid: []: Too long: may not be more than 1048576 bytes
[exit 1]
$ kubectl create -f longer.json
Error from server (RequestEntityTooLarge): error when creating "longer.json": Request entity too large: limit is 3145728
[exit 1]
""")
