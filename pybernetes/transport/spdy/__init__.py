"""The subset of SPDY/3.1 that kubectl uses, sans-IO: bytes in, events out."""
