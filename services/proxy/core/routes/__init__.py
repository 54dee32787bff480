"""Compiles Ingress and Gateway API objects to the gateway's model, and to their status."""
