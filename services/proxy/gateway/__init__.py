"""The HTTP data plane for Ingress and Gateway API.

`server.py` accepts connections. A client connection (`client_http1.py`, `client_http2.py`) hands
each request to `dispatch.py`, which responds or starts an `Exchange` with a pooled backend
connection (`backend_http1.py`, `backend_http2.py`). All of it runs in protocol callbacks: only
accepting and connecting use a task.

An *exchange* forwards one request and its response. Its *upstream* is the backend's side of it: an
HTTP/1.1 connection, or one stream of an HTTP/2 connection. `peers.py` has the interfaces between
them.
"""
