"""Enforces NetworkPolicies. `policies.py` imports this package when the first policy appears.

informers, listeners ─▶ enforcer (core.policy) ─▶ kernel_table    nftables
                                               ├▶ Network.allows  choice of backends
                                               └▶ saved           the next start
"""
