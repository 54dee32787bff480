"""The REST API, for kubectl and client libraries. Only `server.py` knows the HTTP transport."""
