"""pybernetes-proxy: the Service proxy (kube-proxy) and cluster DNS.

Owns: every listening socket for a Service or a host port, the connections and datagrams
through them, the cluster's DNS answers, and (as root) the routes that make the Service network
local to this host and lead to pods on others, and the firewall rules of a local cluster.
Calls: the API server, to watch Services, EndpointSlices, Nodes, NetworkPolicies (with one,
also pods and namespaces) and the kube-dns ConfigMap; backends; other DNS servers.
Never: stops serving its last table if the API server is unreachable. Outside `routes` and
`gateway`, never writes an object (except Events) or reads from a client before a backend connects.

    informers ─▶ core.compiler ─▶ listeners ─▶ engine, datagrams   bytes
              ├▶ core.zone ─▶ dns                                  names
              ├▶ routes ─▶ gateway                                 Ingress, Gateway API
              ├▶ policies ─▶ policy                                NetworkPolicy
              └▶ core.machines ─▶ machines                         routes
"""
