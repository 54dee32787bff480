"""pybernetes-proxy: the Service proxy (kube-proxy) and cluster DNS.

Owns: every listening socket on a cluster IP, node port or host port, the connections and datagrams
through them, the cluster's DNS answers, and (as root) the routes that make the Service network
local to this host and lead to pods on others, and the firewall rules of a local cluster.
Calls: the API server, to watch Services, EndpointSlices and Nodes; backends; the host's resolvers.
Never: writes an object (except Events), reads from a client before a backend took the connection,
or stops serving its last table because the API server is away.

    informers ─▶ core.compiler ─▶ listeners ─▶ engine, datagrams   bytes
              ├▶ core.zone ─▶ dns                                  names
              └▶ core.machines ─▶ machines                         routes
"""
