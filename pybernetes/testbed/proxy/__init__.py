"""The fault proxy: it records what an operator asks of the API server, and injects faults."""
