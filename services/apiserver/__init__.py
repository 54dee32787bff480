"""The API server: the Kubernetes API over REST and gRPC, on any etcd v3 store.

Owns the API semantics: authorization, object schemas, writes and watches. Calls the store, webhooks
and node agents. Holds no state outside the store: its caches are rebuilt at every start.

`__main__` starts `workers`. Each runs `app`, which wires the parts together with `optional` and
`metrics`. Below them, the layers are, from the top:

    controllers              system objects, default roles, CRDs and APIServices
    servicers, http          gRPC and REST
    operations               the verbs that both call
    admission, filters       plugins; audit and API Priority and Fairness
    backends                 clients of node agents and webhooks
    auth                     authentication and authorization
    writing, wire, reading   the write path; encodings; get, list and watch
    storage                  the etcd client and the watch caches
    config, settings, core   flags and files; the pure rules of each resource

The watch cache (`core/watching/`) keeps lists in immutable segments (ADR 16), and indexes watchers
by selector value. It tracks unreadable values by key. An API server without a quorum ends its
watches and turns clients away, so that they fail over (`storage/quorum.py`).

Workers are complete API servers behind one port (ADR 39). The first accepts all connections, passes
them on, and restarts the others by the supervisor's rule.

API servers establish and finalize CRDs themselves (`controllers/crds.py`). A schema is compiled on
first use, and stored objects are defaulted and converted on read (`core/custom/`).

To serve a Kubernetes version, `core/emulation/` takes away what later releases and feature
gates added, which `pybernetes/machinery/releases.toml` lists (ADR 40 and 46).
"""
