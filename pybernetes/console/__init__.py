"""`pybernetes console`: a local web server that shows a cluster with the caller's credentials.

The server computes each view and sends it over one WebSocket (`static/protocol.d.ts`, ADR 35). The
page is plain ES modules.
"""
