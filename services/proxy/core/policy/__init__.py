"""NetworkPolicy: what the policies allow, and the nftables table that enforces it.

model ─▶ verdicts                         one connection, for the proxy and `pybernetes why`
      └▶ compiler (index) ─▶ ruleset      all connections, for the kernel
"""
