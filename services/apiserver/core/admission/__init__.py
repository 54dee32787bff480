"""Pure logic of admission plugins, webhooks and policies."""
