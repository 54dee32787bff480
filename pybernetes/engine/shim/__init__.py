"""The processes that set containers up and watch them. The engine's overview has their order.

- `main.py`, `server.py`: the fork server, from which all the others are forked
- `run.py`: the shim of a container; `enter.py`: that of a command in a running container
- `command_server.py`: what starts a command in a traced container, in place of that shim
- `launch.py`, `log_forks.py`, `console.py`: the stages of a container's shim
- `setup/`: the steps that both take between their fork and the program
- `memory/`: the watcher, which enforces memory limits without cgroups
- `namespaced/`, `traced/`: the two ways of giving a container its own files
"""
