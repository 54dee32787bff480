"""The host's files and kernel: disks, mounts, directories and the agent's privileges."""
