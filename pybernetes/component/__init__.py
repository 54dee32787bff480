"""Shared process infrastructure: configuration, logging, TLS, gRPC, clock and IDs."""
