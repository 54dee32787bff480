"""A cluster's CAs and certificates: issuing, renewal, and the state of a key rotation."""
