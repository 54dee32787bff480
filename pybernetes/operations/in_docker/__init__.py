"""`pybernetes up --in-docker`: a whole cluster in one privileged container.

Commands run in the container through `docker exec`. On the host, the data directory names the
container and holds copies of the admin credentials. The host side uses nothing specific to Linux.

One published port tunnels all of the container's loopback ports to the host's. The `forwarder` on
the host and the `agent` in the container are the two ends of that `tunnel`. Start reading at
`container`.
"""
