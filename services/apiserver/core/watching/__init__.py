"""The watch cache: recent events, selections and watchers.

Start with `watch_cache`. It keeps each object as an `entry`, the entries in `segments`, the recent
events in a `history`, and its subscribers in `watchers`.
"""
