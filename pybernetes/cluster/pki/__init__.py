"""A cluster's CAs and certificates, which are in pki/ in its data directory.

There are two CAs: one for the store and its clients, and one for everything else. `layout` names
the files. They change at three times:

- At a start, `certificates` issues those that are missing or due. `subjects` lists what the
  cluster needs, and `issuer` does the cryptography.
- While the cluster runs, `renewal` repeats that before a certificate expires. The keys stay.
- `pybernetes rotate` replaces the CAs and the service account key. `phases` is that state machine,
  and `rotation_state` stores its phase on this machine. `rotation_keys` generates and installs the
  keys, and `sealing` encrypts them for the other machines.

A worker machine has no CA key. Its machine agent gets the certificates from the control plane.
"""
