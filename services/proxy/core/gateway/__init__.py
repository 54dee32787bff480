"""The pure logic of the gateway.

`model` describes what is served. The other modules decide what happens to each request. A `Target`
is a backend of a rule, whereas a *request target* is, as in HTTP, a path with its query.
"""
