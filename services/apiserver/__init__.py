"""The API server: the Kubernetes API over REST and gRPC, on any etcd v3 store.

It decides who may do what, which objects are valid, and what writes and watches mean. It calls the
store, webhooks and node agents. All its state is in the store: its caches are rebuilt at every
start.

To follow a request such as `kubectl apply`, read these modules in order:

1. `http/server.py` receives it, and `http/handler.py` authenticates, queues, authorizes and routes
   it to `http/verbs.py`. For gRPC, `servicers/gate.py` and `servicers/objects.py` do the same.
2. `operations.py` decodes the body, and chooses the code for the verb and subresource.
3. `writing/registry.py` runs admission, defaulting and validation.
4. `writing/transact.py` commits the result to the store.
5. `storage/cache.py` receives the change from the store, and passes it to the watchers.

`__main__` starts one or more `workers`. Each runs `app`, which builds the server with `wiring`,
`optional` and `metrics`. Below them, the layers are, from the top:

    controllers              system objects, default roles, CRDs and APIServices
    servicers, http          gRPC and REST
    operations, targets      the verbs that both call, and what they act on
    subresources             binding, eviction and token, for `operations`
    admission, filters       plugins; audit and API Priority and Fairness
    backends                 clients of node agents and webhooks
    auth                     authentication and authorization
    writing, wire, reading   the write path; encodings; get, list and watch
    storage                  the etcd client and the watch caches
    config, settings, core   flags and files; the pure rules of each resource

Some names recur. A `tree` is an object as parsed JSON, and `raw` is that JSON as bytes. An `entry`
is an object in the watch cache. `served` is a resource in one API version, with its schema; in a
request, it is the version that the client asked for. `stored` is that resource in its storage
version. A resource's *strategy* has its own rules (`core/resource.py`). A *console* is an exec or
attach session.

The main design decisions:

- The watch cache (`core/watching/`) keeps lists in immutable segments (ADR 16), and indexes
  watchers by selector value. It records the keys of stored values that cannot be read.
- An API server that cannot reach a quorum of the store ends its watches and turns clients away, so
  that they fail over (`storage/quorum.py`).
- Workers are complete API servers behind one port (ADR 39). The first accepts all connections and
  passes them on. It restarts the other workers as the supervisor restarts services.
- API servers establish and finalize CRDs themselves (`controllers/crds.py`). A schema is compiled
  on first use, and stored objects are defaulted and converted on read (`core/custom/`).
- To serve an older Kubernetes version, `core/emulation/` takes away what later releases and feature
  gates added, which `pybernetes/machinery/releases.toml` lists (ADR 40 and 46).
"""
