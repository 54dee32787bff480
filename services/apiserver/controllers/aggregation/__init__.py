"""The aggregation layer: maintains APIServices and probes extension API servers."""
