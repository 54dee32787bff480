"""The gRPC services of the API server.

`objects` is the generic service, which takes objects as bytes. The *typed services*, one for each
resource, such as `kube.apps.v1.Deployments`, forward their calls to it (`typed`). Every call passes
through `gate`. A request's `ref` names a resource, and perhaps a namespace, an object and a
subresource.
"""
