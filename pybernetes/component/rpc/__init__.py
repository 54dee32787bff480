"""The gRPC servers and channels of the services, on either transport."""
