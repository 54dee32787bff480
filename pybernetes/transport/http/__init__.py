"""HTTP/1.1, HTTP/2, websockets and gRPC on one port.

`front.py` listens and hands every connection to `http1.py` or `http2.py`. Both pass the same
`Request` and `Reply` types to one handler, which is independent of the protocol.
"""
