"""The gRPC methods whose calls may share messages; see `component/rpc/batches`."""

OF_API_SERVER = tuple(
    f"/pybernetes.objects.v1.Objects/{name}"
    for name in ("Get", "Create", "Update", "Patch", "Delete")
)
"""The calls on one object. The response of a list could be large, and would delay the others."""

STORE_TXN = "/etcdserverpb.KV/Txn"
STORE_RANGE = "/etcdserverpb.KV/Range"
OF_STORE = (STORE_TXN, STORE_RANGE)
"""The API server calls these for each write and each consistent read."""
