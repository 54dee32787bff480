"""The proxy's pure logic: routes, backends and DNS names. No sockets, clock or await."""
