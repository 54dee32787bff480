"""Operations on a cluster: start, stop, backup, key rotation, machines, monitoring and chaos."""
