"""Pure logic of admission plugins, webhooks and policies.

A *hook* is a webhook or a policy. A *static* hook or binding comes from a manifest file instead of
the API.
"""
