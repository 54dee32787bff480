"""The reconcilers of node lifecycle, taint eviction and pod garbage collection."""
