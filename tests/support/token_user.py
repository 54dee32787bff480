"""A pod that keeps writing to the API with its projected token, and logs every failure."""

import json

from pybernetes.machinery.resource import Json

from .python_image import IMAGE

PROGRAM = """
import http.client, itertools, json, os, ssl, sys, time
files = "/var/run/secrets/kubernetes.io/serviceaccount/"
host, port = (os.environ["KUBERNETES_SERVICE_" + each] for each in ("HOST", "PORT"))
for count in itertools.count(1):
    try:
        context = ssl.create_default_context(cafile=files + "ca.crt")
        connection = http.client.HTTPSConnection(host, int(port), context=context, timeout=30)
        headers = {"Authorization": "Bearer " + open(files + "token").read()}
        headers["Content-Type"] = "application/merge-patch+json"
        body = json.dumps({"data": {"count": str(count)}})
        path = "/api/v1/namespaces/default/configmaps/" + sys.argv[1]
        connection.request("PATCH", path, body, headers)
        response = connection.getresponse()
        if response.status != 200:
            print(count, response.status, response.read(), flush=True)
        connection.close()
    except Exception as error:
        print(count, repr(error), flush=True)
    time.sleep(0.4)
"""


def manifest(name: str, node: str) -> str:
    """Return the pod, the ConfigMap of the same name whose `count` it increments, and its RBAC."""
    rbac = "rbac.authorization.k8s.io"
    container = {"name": "main", "image": IMAGE, "command": ["python3", "-c", PROGRAM, name]}
    binding = {
        "roleRef": {"apiGroup": rbac, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": "default"}],
    }
    rule = {"apiGroups": [""], "resources": ["configmaps"], "verbs": ["patch"]}
    objects: list[Json] = [
        {"apiVersion": "v1", "kind": "ConfigMap", "data": {"count": "0"}},
        {"apiVersion": f"{rbac}/v1", "kind": "Role", "rules": [rule]},
        {"apiVersion": f"{rbac}/v1", "kind": "RoleBinding", **binding},
        {"apiVersion": "v1", "kind": "Pod", "spec": {"nodeName": node, "containers": [container]}},
    ]
    items = [{**each, "metadata": {"name": name}} for each in objects]
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
