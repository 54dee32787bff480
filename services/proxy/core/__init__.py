"""The proxy's pure logic: routes, backends and DNS names. No sockets, clock or await.

`compiler` builds the routing `table`, and `answers` responds to DNS queries from the `zone`. In the
DNS modules, a name in `bytes` is in wire format (see `wire`), and the *owner* of a record is the
name that it belongs to.
"""
