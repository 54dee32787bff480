"""Emulates the API of an older release, or other feature gates; see `machinery/releases.toml`."""
