"""The handlers of system calls, by subject. `table.py` collects them.

A handler gets the stopped thread, and returns what should become of the call (`../actions.py`).
Handlers check in the kernel's order, so that a call with several faults gets the kernel's errno.

A handler's `where` says which arguments name the file (`file_arguments.py`). A socket address is
*given* as the program names it, and *real* as the kernel gets it.
"""
