"""The handlers of system calls, by subject. `table.py` collects them.

Where the host forbids namespaces, a tracer emulates a container by intercepting calls with ptrace.
A handler gets the stopped thread, and returns what should become of the call (`../actions.py`).
Handlers check in the kernel's order, so that a call with several faults gets the kernel's errno.
"""
