"""The host's files and kernel: disks, processes, log links and private directories."""
