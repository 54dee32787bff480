"""The Ingress and Gateway API controller: watches objects, programs the gateway, writes status.

    trigger ─▶ controller ─▶ ingresses, gateways ─▶ core.routes       model and status
                                   ├▶ publisher ─▶ gateway.server     addresses and ports
                                   └▶ writer                          status, Services, classes

Only `trigger` and `wiring` are imported until the cluster has an Ingress or the Gateway API CRDs.
"""
