"""Node-level tasks: registration, heartbeat, credentials, statistics and eviction."""
