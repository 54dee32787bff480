"""Gives a `KubernetesMachine` the network of a kind cluster: routed pods, host ports and CoreDNS.

Needs the requirement `coredns`. NetworkPolicies are not enforced, and nothing gives a Service of
type LoadBalancer an address.
"""

import json
import shutil
from pathlib import Path

from tests.support import image_layers

from .kubernetes_machine import CLUSTER_CIDR, CNI_CONFIG, DNS, KubernetesMachine

IMAGE = "localhost/coredns:1"
COREFILE = """
cluster.local:53 {
    errors
    kubernetes cluster.local {
        pods insecure
        ttl 30
    }
    loadbalance
}
.:53 {
    errors
    ready
    kubernetes cluster.local in-addr.arpa ip6.arpa {
        pods insecure
        fallthrough in-addr.arpa ip6.arpa
        ttl 30
    }
    forward . /etc/resolv.conf {
        max_concurrent 1000
    }
    cache 30
    loop
    loadbalance
}
"""
"""kubeadm's settings. It keeps cluster.local out of the cache with `disable`, which conda-forge's
CoreDNS lacks, so that zone has a server block of its own."""
MANIFEST = f"""
apiVersion: v1
kind: ServiceAccount
metadata: {{name: coredns, namespace: kube-system}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{name: "system:coredns"}}
rules:
  - apiGroups: ["", discovery.k8s.io]
    resources: [endpoints, endpointslices, namespaces, pods, services]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: "system:coredns"}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:coredns"}}
subjects: [{{kind: ServiceAccount, name: coredns, namespace: kube-system}}]
---
apiVersion: v1
kind: Service
metadata: {{name: kube-dns, namespace: kube-system, labels: {{k8s-app: kube-dns}}}}
spec:
  clusterIP: {DNS}
  selector: {{k8s-app: kube-dns}}
  ports: [{{name: dns, port: 53, protocol: UDP}}, {{name: dns-tcp, port: 53}}]
---
apiVersion: v1
kind: Pod
metadata: {{name: coredns, namespace: kube-system, labels: {{k8s-app: kube-dns}}}}
spec:
  serviceAccountName: coredns
  priorityClassName: system-cluster-critical
  dnsPolicy: Default
  containers:
    - name: coredns
      image: {IMAGE}
      readinessProbe: {{httpGet: {{path: /ready, port: 8181}}, periodSeconds: 2}}
"""


def route_pods(machine: KubernetesMachine) -> None:
    """Replace the bridge with the CNI plugins that kindnet configures; call it before `up`."""
    ipam = {"type": "host-local", "subnet": machine.pod_cidr, "routes": [{"dst": "0.0.0.0/0"}]}
    plugins = [
        {"type": "ptp", "ipam": ipam},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ]
    network = {"cniVersion": "1.0.0", "name": "pods", "plugins": plugins}
    (machine.directory / CNI_CONFIG).write_text(json.dumps(network))


def masquerade(machine: KubernetesMachine) -> None:
    """Let pods reach the outside with the machine's address, until the machine is powered off."""
    leaving = ("-s", CLUSTER_CIDR, "!", "-d", CLUSTER_CIDR)
    machine.run("iptables", "-t", "nat", "-A", "POSTROUTING", *leaving, "-j", "MASQUERADE")


def deploy_dns(machine: KubernetesMachine) -> None:
    """Run CoreDNS as a pod behind the Service kube-dns; return once it is ready."""
    program = Path(shutil.which("coredns") or "coredns").read_bytes()
    layer = image_layers.layer(
        image_layers.Entry("coredns", program, mode=0o755),
        image_layers.Entry("Corefile", COREFILE.encode()),
    )
    archive = machine.directory / "coredns.tar"
    archive.write_bytes(image_layers.archive(IMAGE, layer, Entrypoint=["/coredns"]))
    machine.load(archive)
    machine.kubectl("create", "--filename=-", stdin=MANIFEST)
    wait = ("wait", "--namespace=kube-system", "--timeout=100s")
    machine.kubectl(*wait, "pod/coredns", "--for=condition=Ready")
