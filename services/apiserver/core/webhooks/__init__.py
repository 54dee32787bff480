"""Pure logic of webhooks: matching, requests and responses."""
