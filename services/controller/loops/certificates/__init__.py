"""The certificate and token controllers."""
