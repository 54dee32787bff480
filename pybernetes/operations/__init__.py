"""The procedures behind the commands of `pybernetes`. They act on what `cluster` describes.

Each entry imports only from those below it. To follow `pybernetes up`, start at `start.up`.

    chaos        injects a seeded schedule of faults, and reports the recovery
    doctor       checks what the host allows
    envtest      stands in for the programs of controller-runtime's envtest
    kind         stands in for kind
    monitoring   writes the configuration of Prometheus and Grafana
    in_docker    runs a whole cluster in one container
    start        starts a cluster, or changes a running one
    backup       backs up, restores, copies and recovers
    rotation     replaces the CAs and the service account key
    machines     joins several machines into one cluster
    faults       kills and pauses services, and stops and isolates nodes
    images       builds, loads and lists container images
    inspection   reads a cluster's status and logs
    nodes        adds, removes and resizes nodes
    stop         stops a cluster, and deletes it
    store        reaches the store or an external etcd
    systemd      runs the supervisor as a systemd service
    activity     reports what a long command is doing
    admin        connects to the API server as the administrator
    table        aligns text in columns
    upstream_flags  lists the flags of Kubernetes that cannot change a result

No `__init__.py` here imports anything, so a command does not pay for features that it does not use.
"""
