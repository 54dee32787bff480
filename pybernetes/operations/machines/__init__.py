"""Multi-machine clusters: tokens, joining and leaving, and the agent on each machine.

A machine is a control-plane machine or a worker. Each runs an agent, which reports to the Machines
service, a gRPC service on every control-plane machine. A *server* is such a machine, or the
`host:port` of that service. The *roster* has a record of each machine. `fencing` explains epochs
and fenced machines.

    core                    the records, their states, and the rules for changing them; start here
    roster                  stores the records in a Secret
    agent, client, local    the agent, its calls to the Machines service, and its files
    server, service         the Machines service
    worker_certificates     issues the certificates of workers
    tokens, token_text      join tokens
    join, leave, removal    add and remove machines
    store_members, quorum   change and protect the membership of the store
    control_plane_files     the keys and settings that control-plane machines share
    rotation_follower       installs the keys that another machine has rotated
    fencing                 stops the control planes that a restore has replaced
    old_control_plane       moves the data of such a control plane aside
    listing, health, peers  find out and show the state of the machines
"""
