"""Node resource management: allocatable, cgroup limits and node-pressure eviction. Pure."""
