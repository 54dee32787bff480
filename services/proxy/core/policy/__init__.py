"""NetworkPolicy: evaluation, and the nftables table that enforces the policies.

model ─▶ verdicts                         one connection, for the proxy and `pybernetes why`
      └▶ compiler (index) ─▶ ruleset      all connections, for the kernel

The elements of the kernel's sets name groups instead of pods, so a change touches few of them:

- A *selection* is all policies of one direction that have the same `podSelector`.
- A *group* is the number under which the kernel knows a selection's rules.
- A *grant* allows a group some ports of a peer. In the kernel, it is one element for each prefix of
  peer addresses and each prefix of ports.

`elements` shows how these are encoded.
"""
