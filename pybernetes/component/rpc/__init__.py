"""The gRPC servers and channels of the services.

They work on either transport, and `transports` selects one. h2 is the package
`pybernetes.transport`. The `grpcio_` modules give grpcio the features of h2.
"""
