"""The host's packet filter: our nftables tables, and openings in other firewalls."""
