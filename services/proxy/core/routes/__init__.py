"""Compiles Ingress and Gateway API objects to the gateway's routing model, and to their status.

The entry points are `ingress` for Ingresses, `rules` for Gateway API routes, and `gateway` for
Gateways.

A host, a path or a rule is *protected* if it restricts access, for example with a password. It is
*closed* if its annotations cannot be honoured: it then responds with an error, rather than being
served without a restriction that the user asked for. A *canary* Ingress takes a share of the
requests for a path of a *main* Ingress.
"""
