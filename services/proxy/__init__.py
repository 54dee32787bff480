"""pybernetes-proxy: the Service proxy (kube-proxy) and cluster DNS.

Owns: every listening socket for a Service or a host port, the connections and datagrams
through them, the cluster's DNS answers, and (as root) the routes that make the Service network
local to this host and lead to pods on others, and the firewall rules of a local cluster.
Calls: the API server, to watch Services, EndpointSlices, Nodes, NetworkPolicies (with one,
also pods and namespaces) and the kube-dns ConfigMap; backends; other DNS servers.
Never: stops serving its last table if the API server is unreachable. Outside `routes` and
`gateway`, never writes an object (except Events) or reads from a client before a backend connects.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    lifecycle, renewal    startup and shutdown; the proxy's certificate
    metrics, servicer     read-only endpoints
    routes, policy        the controllers of Ingress and Gateway API, and of NetworkPolicy
    sync                  from Services and EndpointSlices to the routing table and DNS zone
    dns, gateway          the DNS server; the HTTP data plane
    relay                 listeners and the TCP and UDP data plane
    network, firewall     the kernel's routes; its packet filter
    config, tasks, core   flags; task lifetimes; pure tables and parsers

`routes` and `policy` are imported when first needed. One pure pass (`core/routes/`) yields the
gateway's model and the objects' status. It records its lookups, so a change recompiles only the
routes that read it; the model names Services, not endpoints. The gateway runs on protocol
callbacks, with no task per request. Each hop writes its own framing, so a backend cannot read a
message differently.

NetworkPolicies become elements of fixed nftables sets, and the node agent holds a new pod back
until it is in them (ADR 32). A packet must pass every table, so `firewall/host_firewall.py` puts
tagged rules into other programs' chains, and restores them on each netlink notification. Each pair
of machines chooses a direct route or VXLAN from their Nodes (ADR 33).

In an upgrade, the old proxy passes its listening sockets to the new one, and finishes its open
connections (`relay/handover.py`).
"""
