"""The pure logic of the gateway, which serves HTTP for Ingresses and Gateway API.

`model` describes what is served. The other modules decide what happens to each request.
"""
