"""Generated histories of commands that handle data, checked against a model of every file.

The right outcome of a step is that the data is right, or that a command fails and names the cause.
"""
