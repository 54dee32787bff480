"""The TCP and UDP data plane: listens on Service addresses, and copies bytes to backends.

`listeners` keeps a socket open for each frontend of the routing table, and gets all sockets from
`sockets`. `engine` relays TCP and is the place to start; `datagrams` relays UDP.

A relayed TCP connection has two *sides*: the client's socket and the backend's.
"""
