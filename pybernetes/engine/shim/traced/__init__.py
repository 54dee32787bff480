"""Runs a container where the host forbids namespaces, by rewriting its system calls.

This isolates nothing: it gives a cooperating program the files, user and addresses that it expects.
A seccomp filter stops a thread at each call that names a file, a user or an address, and lets all
others run at full speed. The tracer, which is the parent of the container's first process, then
answers the call itself, or changes its arguments and restores them when it returns.

Start with `tracer.py`. The handlers are in `paths.py`, `metadata.py`, `programs.py`, `ids.py` and
`sockets.py`. `root.py` maps the container's paths to the host's, and `files.py` and
`credentials.py` decide who may use them. ADR 44 has the reasons.
"""
