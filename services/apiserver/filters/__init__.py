"""Request filters that REST and gRPC share: audit, API Priority and Fairness, authorization."""
