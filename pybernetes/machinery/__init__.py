"""Pure building blocks for API objects that every service needs (Kubernetes' apimachinery).

A *tree* is an API object, or a part of one, as parsed JSON.
"""
