"""The wiring of each controller: what it observes, and which changes enqueue which keys.

`catalogue` lists the functions that build the controllers. Most of them call
`ControllerContext.controller` in `parts`, which explains `observe`, `keys`, `needs` and `size`. The
*key* of an object is its namespace and name, and the namespace is "" if the object is
cluster-scoped.
"""
