"""Informer event handlers that keep the scheduler's cache current.

Each `follow_` function registers the handlers for one part of the cache. A tuple in its module
lists the kinds that it watches.
"""
