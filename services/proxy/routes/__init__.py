"""The Ingress and Gateway API controller: watches objects, programs the gateway, writes status.

    trigger ─▶ controller ─▶ ingresses, gateways ─▶ core.routes       model and status
                                   ├▶ publisher ─▶ gateway.server     addresses and ports
                                   └▶ writer                          status, Services, classes

Only `trigger` and `wiring` are imported until the cluster has an Ingress or the Gateway API CRDs.

To *compile* an object is to translate it into the gateway's routing rules and the object's desired
status. An object is *stale* while it has to be compiled again; `lookups` tracks that. A Gateway or
the Ingress controller is the *owner* of its ports. A *number* is a port as its owner declares it;
the port that really listens may differ. For example, number 80 may be served at 127.0.0.1:8080.
"""
