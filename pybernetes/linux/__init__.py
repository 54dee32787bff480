"""Linux system calls: processes, files, memory and netlink."""
