"""pybernetes-proxy: kube-proxy, cluster DNS, NetworkPolicy, and an Ingress and Gateway controller.

The proxy listens at the address of every Service and host port, and relays each connection or
datagram to a pod. As root, it also maintains the firewall rules of a local cluster, and the kernel
routes that make the Service network local and lead to pods on other machines.

It watches Services, EndpointSlices, Nodes, NetworkPolicies (if there are any, also pods and
namespaces) and the kube-dns ConfigMap. Apart from the API server, it connects only to backends and
other DNS servers. If the API server is unreachable, it keeps serving its last routing table.
Outside `routes` and `gateway`, it writes no objects but Events, and never reads from a client
before a backend has connected.

These words recur:

- A *frontend* or *front* is an IP, port and protocol that clients connect to.
- A *route* is a frontend with its backends. The two packages named `routes` are about the HTTP
  routing rules of Ingresses and Gateways, not about routes in this sense.
- The *gateway* is the HTTP server behind Ingresses and Gateways. A Gateway is the API object.
- In a cluster that runs as root, pods are on a *host bridge*, in the host's network namespace. In
  a *rootless network*, they are in a separate namespace.
- A *joined* machine was added to the cluster as a worker. Its proxy runs with `--kubeconfig`.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    lifecycle, renewal    startup and shutdown; the proxy's certificate
    metrics, servicer     read-only endpoints
    routes, policy        the controllers of Ingress and Gateway API, and of NetworkPolicy
    faults                the enforcer of node faults, in the same layer
    sync                  from Services and EndpointSlices to the routing table and DNS zone
    dns, gateway          the DNS server; the HTTP data plane
    relay                 listeners and the TCP and UDP data plane
    network, firewall     the kernel's routes; its packet filter
    config, tasks         flags; task lifetimes
    saved_files           writes files in the background, in the same layer
    core                  pure tables and parsers

`routes`, `policy` and `faults` are imported when first needed.

Ingresses and Gateways: one pure pass (`core/routes/`) yields the gateway's model and the objects'
status. Its lookups are recorded, so a change recompiles only the objects that depend on it. The
model names Services, not endpoints. The gateway runs on protocol callbacks, with no task per
request. It frames each message anew, so that a backend cannot read the message differently.

NetworkPolicies become elements of fixed nftables sets, and the node agent holds a new pod back
until these sets include the pod (ADR 32).

Host firewalls: a packet must pass the netfilter tables of every program on the host. So
`firewall/host_firewall.py` puts tagged rules into other programs' chains, and restores these rules
whenever netlink reports a change.

Several machines: each pair chooses a direct route or VXLAN, based on their Nodes (ADR 33).

Faults of applications: the TCP relay answers a client as the backend does, through raw sockets
(ADR 49). Like kube-proxy, it makes one attempt at a random backend. It reports failures as Events
(`sync/failure_events.py`). Only the gateway retries (`core/gateway/balancer.py`).

Node faults: an nftables table drops the packets of pods, and the relay silences the connections
that it terminates (`faults/enforcer.py`, ADR 50). A node that is cut from the control plane keeps
its last routing table, as its kube-proxy would.

Upgrades: in a *handover*, the old proxy (the *predecessor*) passes its listening sockets to the new
one (the *successor*), and then finishes its open connections (`lifecycle.py`, `relay/handover.py`).
"""
