"""Multi-machine clusters: tokens, joining and leaving, and the agent on each machine."""
