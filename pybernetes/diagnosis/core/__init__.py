"""The rules of `pybernetes why`, as pure functions of a snapshot of API objects.

Start with `diagnose`, which runs the rules. These modules define the terms that all rules use:

- `snapshot`: the objects that have been read from the API server.
- `inquiry`: the state of one diagnosis, and the `Cause` with which a rule reports a problem.
- `steps`: the advice that comes with a cause.
- `findings`: the result. A finding merges all causes that have the same root.

Most other modules hold the rules for one kind of object or one kind of problem.
"""
