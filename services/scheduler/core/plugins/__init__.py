"""The scheduler plugins, one file each; `registry.py` combines them into profiles."""
