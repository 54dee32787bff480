"""The gRPC servers and channels of the services.

They work on either of two transports, which `transports.py` selects: h2, which is our own
`pybernetes.transport`, and grpcio. The `grpcio_` modules give grpcio the features of h2.
"""
