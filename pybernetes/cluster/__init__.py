"""A cluster on this machine: its spec, the plan of its processes, its PKI and its supervisor.

`pybernetes up` saves a spec, `plan` derives the processes from it, and `supervisor` runs them. Read
those three modules first. The procedures that use this package are in `pybernetes/operations/`.

A *service* is a program that the supervisor runs. The *run directory*, `spec.run`, has the files of
a running cluster. The *holder* keeps a rootless cluster's namespaces; see `rootless`.

What a cluster is:
    spec, validation                  the content of cluster.json, and its rules
    spec_changes                      what the flags of `up` change in a saved spec
    settings, setting_types           the flags of `up` that the spec remembers
    plan, node_timeouts               the processes, with their flags and addresses
    node_networks                     which clusters give each node its own network
    networks, ports                   choose free CIDRs and ports
    pki, kubeconfig                   CAs, certificates and kubeconfigs

Where it is kept:
    data_dirs, current, moves         find a cluster's data directory
    migrations                        bring the data of an earlier release up to date
    directory_lock                    lets commands take turns to start, stop or delete it
    leftover_files                    recognizes a data directory that has lost its cluster.json
    run_dir, launch                   the lock, pid files and launch record of a running cluster
    store_data                        notices that a store member has lost its data
    backup_history                    the last backup, and the last failure of a scheduled one

How it runs:
    supervisor, children, control     the loop, the state of its processes, and its status socket
    status_watchers                   serves the clients of that socket
    preload, forks, programs          import the services once, and run each in a fork
    listeners, log_file               the sockets and logs of the services
    rootless, old_proxy               processes that outlive a supervisor
    autoscaler, added_nodes           add and remove nodes on demand
    local_nodes                       the nodes of this machine, with their agents' processes
    fault_record, fault_requests      the node faults, and the services that enforce them
    cleanup                           stops the pods, and undoes the changes to the host
    remains, titles                   find and remove what is left, without any file
    in_process                        runs all services in one event loop instead, for tests
    watcher, abandoned                clean up after a test process that was killed

What the host allows:
    preflight, platforms              the checks before a start
    host_isolation, subordinate_data  namespaces, cgroups and subordinate IDs
    host_network                      firewalls and routes
    file_systems, file_system_faults  noexec, chown and extended attributes
    overwritten_modules               conflicts between Python packages

What users are told:
    errors, hints                     ClusterError, and the commands that messages advise
"""
