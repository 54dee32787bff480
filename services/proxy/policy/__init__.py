"""Enforces NetworkPolicies. `policies.py` imports this package with the first one.

informers, listeners ─▶ enforcer (core.policy) ─▶ kernel_table    nftables
                                               ├▶ Network.allows  choice of backends
                                               └▶ saved           the next start
"""
