"""Runs the API server as several processes behind one port (`--workers`).

Each worker is a complete API server with its own watch caches. The first one accepts all
connections and supervises the others; `pool` describes how.
"""
