"""NetworkPolicy: evaluation, and the nftables table that enforces the policies.

model ─▶ verdicts                         one connection, for the proxy and `pybernetes why`
      └▶ compiler (index) ─▶ ruleset      all connections, for the kernel
"""
