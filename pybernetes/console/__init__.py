"""`pybernetes console`: a local web server that shows a cluster with the caller's credentials.

The server computes each view and sends it over one WebSocket (`static/protocol.d.ts`, ADR 35). The
page is plain ES modules.

A *page* is one open browser tab. `server` accepts its WebSocket, `page` serves it, and `channels`
lists the calls and views that it can open. Lists and details read from a `mirror`. The health, map
and relations views read from the model (`core/model.py`), which `live` keeps current. The
*findings* in those views come from `pybernetes.diagnosis`.
"""
