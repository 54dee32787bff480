"""The names of the files in pki/, and of the identities that other code looks for in them."""

STORE_CA_DIRECTORY = "etcd"
"""The store has its own CA. Its certificates grant full write access, so node agents have none."""

CA_NAMES = {"": "pybernetes", STORE_CA_DIRECTORY: "etcd-ca"}
"""The CAs' common names, by subdirectory of pki/."""

CROSS_SIGNED = "ca-cross.crt"
"""The file with the new CA's certificate, cross-signed by the old CA.

It is next to ca.crt during a rotation.
"""

ROTATION = "rotation.json"
"""The state of the latest key rotation, in pki/."""

SIGNING_KEY = "sa.key"
"""The service account signing key, in pki/."""
SHARED_KEYS = ("ca.crt", "ca.key", SIGNING_KEY)
"""The files of pki/ that stored objects depend on."""

MACHINES_NAME = "machines.pybernetes.internal"
"""A DNS name that only the Machines service's certificate has."""
MACHINE_USER = "pybernetes:machine"

# The names of two client certificates for the store.
STORE_CLIENT = "apiserver-etcd-client"
STORE_PROBE = "healthcheck-client"
