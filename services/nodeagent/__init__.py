"""The node agent (kubelet): makes one node's containers match the pods that are bound to it.

Owns the node's containers, their volumes and logs, its Node object and its Lease. Calls the API
server and the container runtime. Never decides where a pod runs, never writes another node's
objects.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    http, servicers             the kubelet API and gRPC
    faults                      stops, pauses or isolates the node, for `pybernetes node`
    node                        registration, heartbeat, statistics and eviction
    pods                        one worker for each pod, with its probes and hooks
    devices, volumes            what a pod needs before it starts
    runtime                     processes, Docker or CRI behind one protocol
    cgroups, host               resource limits; disks, processes and log links
    boundaries                  error handling that keeps one pod's failure from the others
    config, core                flags; pure decisions such as `core/pods/decide.py`

To follow a pod, start at `pods/worker.py`. Each of its syncs observes the runtime, asks
`core/pods/decide.py` for a plan, performs the plan's steps, and reports the pod's status.

Three terms are used throughout. A *run* is one execution of a container: each restart is a new run,
with the next *attempt* number. A pod's *references* are the API objects that its spec names, such
as ConfigMaps. The *release* is the version of Kubernetes that the cluster emulates.

The process runtime stores images and runs containers with `pybernetes.engine` (ADR 23). The
preparation of a ResourceClaim is recorded on disk before its DRA driver is called.

The agent connects pods to a bridge (ADR 24), and publishes their host ports on its Node, for the
proxy to listen on (ADR 25). In a rootless cluster, one process holds the network namespaces and
creates sockets in them for the services (`runtime/process/network_holder.py`, ADR 29).

`simulated` is a second program on top of these layers, for nodes that run nothing. There a pod's
state is a function of its spec, its status, the settings and the time.
"""
