"""Registers all of etcd's gRPC services, which a member of the store offers to clients."""

import random
from typing import Any

from pybernetes.component.rpc.batches.servicer import serve_batches
from pybernetes.component.rpc.server import RpcServer
from pybernetes.contracts import batched_methods
from pybernetes.rpc.etcd import (
    election_pb2_grpc,
    lock_pb2_grpc,
    rpc_auth_pb2_grpc,
    rpc_pb2_grpc,
)

from ..keyspace.authorized_store import Tokens
from ..keyspace.candidates import Candidates
from ..keyspace.store import Store
from ..keyspace.watching import Hub
from ..raft.peers import Peers
from ..raft.transfer import Transfers
from . import auth, cluster, election, kv, lease, lock, maintenance, watch
from .guard import Guarded

SERVICE_NAMES = (
    kv.FULL_NAME,
    watch.FULL_NAME,
    *(f"etcdserverpb.{name}" for name in ("Lease", "Cluster", "Maintenance")),
    auth.FULL_NAME,
    lock.FULL_NAME,
    election.FULL_NAME,
)


def register(
    rpc: RpcServer,
    store: Store,
    hub: Hub,
    peers: Peers,
    transfers: Transfers,
    tokens: Tokens,
    candidates: Candidates,
    rng: random.Random,
) -> None:
    """Register all services on a server, behind the authentication of `Guarded`."""
    guarded_kv: Any = Guarded(kv.KV, store, tokens)
    # The wrapper takes the place of `self`, so that its guarded methods are the ones registered.
    kv.KV.register(guarded_kv, rpc.server)
    serve_batches(rpc, batched_methods.OF_STORE)
    watch.Watch(hub, tokens).register(rpc.server)
    servicer: Any = Guarded(
        lambda view: lease.Lease(view, rng),
        store,
        tokens,
        unauthenticated=frozenset({"LeaseKeepAlive"}),
    )
    rpc_pb2_grpc.add_LeaseServicer_to_server(servicer, rpc.server)
    servicer = Guarded(
        lambda view: cluster.Cluster(view, peers, rng),
        store,
        tokens,
        admin=frozenset({"MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"}),
        unauthenticated=frozenset({"MemberList"}),
    )
    rpc_pb2_grpc.add_ClusterServicer_to_server(servicer, rpc.server)
    servicer = Guarded(
        lambda view: maintenance.Maintenance(view, transfers),
        store,
        tokens,
        admin=maintenance.ADMIN,
        unauthenticated=maintenance.UNAUTHENTICATED,
    )
    rpc_pb2_grpc.add_MaintenanceServicer_to_server(servicer, rpc.server)
    servicer = Guarded(
        lambda view: auth.Auth(view, tokens),
        store,
        tokens,
        admin=auth.ADMIN,
        unauthenticated=auth.UNAUTHENTICATED,
    )
    rpc_auth_pb2_grpc.add_AuthServicer_to_server(servicer, rpc.server)
    servicer = Guarded(lambda view: lock.Lock(view, candidates.with_store(view)), store, tokens)
    lock_pb2_grpc.add_LockServicer_to_server(servicer, rpc.server)
    servicer = Guarded(
        lambda view: election.Election(view, hub, candidates.with_store(view)), store, tokens
    )
    election_pb2_grpc.add_ElectionServicer_to_server(servicer, rpc.server)
    for name in SERVICE_NAMES:
        rpc.add(name)  # for reflection and health checks
