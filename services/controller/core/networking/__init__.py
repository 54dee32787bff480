"""The reconcilers of EndpointSlices, Endpoints and ServiceCIDRs."""
