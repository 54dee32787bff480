"""Shell commands that several test files run in the VM."""

import json
import shlex

UP = "pybernetes up --timeout 600"
LOAD = "pybernetes load /opt/images/busybox.tar"
ALLOW_SUDO = "echo 'dev ALL=NOPASSWD: ALL' >/etc/sudoers.d/dev"


def start(name, script, until="condition=Ready", security=None, image="busybox", **limits):
    """Return a script that creates a pod and waits for it."""
    container = {"name": "main", "image": image, "command": ["sh", "-c", script]}
    container |= {"imagePullPolicy": "IfNotPresent", "resources": {"limits": limits}}
    container["securityContext"] = security
    spec = {"containers": [container], "restartPolicy": "Never", "terminationGracePeriodSeconds": 0}
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
    return f"""
    eventually sh -c 'echo "$0" | kubectl create -f -' {shlex.quote(json.dumps(pod))}
    kubectl wait pod/{name} --timeout=200s --for={shlex.quote(until)} ||
        {{ kubectl describe pods; exit 1; }}
    """
