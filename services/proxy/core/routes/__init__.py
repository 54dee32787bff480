"""Compiles Ingress and Gateway API objects to the gateway's routing model, and to their status.

The gateway is the proxy's HTTP data plane. The entry points are `ingress` for Ingresses, `rules`
for Gateway API routes, and `gateway` for Gateways.
"""
