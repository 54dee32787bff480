"""The scheduler plugins, one file each; `registry.py` combines them into profiles.

`framework.py` and `optional_methods.py`, one level up, describe the methods that a plugin can have.
"""
