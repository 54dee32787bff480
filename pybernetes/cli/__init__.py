"""The `pybernetes` command line: one module for each command.

`main` runs the chosen command. A command's module registers its flags in `add_command`, and prints
the results; most of the work is in `pybernetes/operations/`. `arguments` has the code that commands
share.
"""
