"""The watch cache: recent events, selections and watchers."""
