"""`pybernetes why pod/NAME`: asks the scheduler to explain a pod's placement, and formats that.

In its reply, a candidate is a feasible node with its scores, best first. A refusal is a group of
nodes that one filter plugin rejects for the same reasons.
The reply's `state` is a phrase that says why the pod is not being scheduled, or what it waits for.
"""

import asyncio
from collections.abc import Iterator, Sequence

import grpc

from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.operations.table import table
from pybernetes.rpc.scheduling import v1_pb2 as pb
from pybernetes.rpc.scheduling import v1_pb2_grpc as pb_grpc

TIMEOUT_S = 30.0
"""The timeout is long because users' plugins may be called for each of thousands of nodes."""
NODES_SHOWN = 4
"""How many of the best feasible nodes are shown side by side."""
NAMES_SHOWN = 3
"""How many node names each refusal lists."""


def explain(spec: ClusterSpec, namespace: str, name: str, node: str = "") -> str:
    """Explain a pod's placement, or only the result for `node`. Raises ClusterError."""

    async def as_admin() -> pb.ExplainReply:
        address = f"{LOOPBACK}:{spec.ports['scheduler']}"
        async with dial(address, TlsFiles.of_admin(spec.pki)) as channel:
            try:
                return await request_explanation(channel, namespace, name)
            except grpc.aio.AioRpcError as error:
                raise ClusterError(f"the scheduler: {error.details()}") from error

    reply = asyncio.run(as_admin())
    pod = f"{namespace}/{name}"
    return "\n".join(format_node(node, pod, reply) if node else lines(pod, reply))


async def request_explanation(
    channel: grpc.aio.Channel, namespace: str, name: str
) -> pb.ExplainReply:
    """Return the scheduler's explanation for a pod. Raises AioRpcError."""
    request = pb.ExplainRequest(namespace=namespace, name=name)
    reply: pb.ExplainReply = await pb_grpc.SchedulingStub(channel).Explain(
        request, timeout=TIMEOUT_S
    )
    return reply


def format_node(node: str, pod: str, reply: pb.ExplainReply) -> Iterator[str]:
    """Yield the result for one node. Raises ClusterError if the reply does not mention it."""
    for refusal in reply.refusals:
        if node in refusal.nodes:
            yield f"{node} could not run {pod}: {', '.join(refusal.reasons)} ({refusal.plugin})"
            return
    for rank, candidate in enumerate(reply.candidates, 1):
        if candidate.node == node:
            yield f"{node} could run {pod}; it ranks {rank} of {len(reply.candidates)}."
            yield ""
            best = reply.candidates[:1] if rank > 1 else ()
            yield from _score_table(reply, [candidate, *best])
            return
    is_evaluated = reply.refusals or reply.candidates
    raise ClusterError(f"{node}: there is no such node" if is_evaluated else f"{pod} {reply.state}")


def lines(pod: str, reply: pb.ExplainReply) -> Iterator[str]:
    """Yield the lines of the scheduler's explanation."""
    refused_count = sum(len(refusal.nodes) for refusal in reply.refusals)
    node_count = refused_count + len(reply.candidates)
    if reply.node:
        yield f"{pod} is on {reply.node}" + (f", {reply.state}" if reply.state else "")
    else:
        yield f"{pod} {reply.state or 'has no node yet'}"
    if node_count:
        opening = "If it were rescheduled now, " if reply.node else "Now "
        yield f"{opening}{len(reply.candidates)} of {node_count} nodes could run it."
    for refusal in reply.refusals:
        if reply.node in refusal.nodes:
            yield f"{reply.node} could not: {', '.join(refusal.reasons)} ({refusal.plugin})"
    if reply.candidates:
        yield ""
        top_candidates = list(reply.candidates[:NODES_SHOWN])
        # The pod's own node is shown even if it is not among the best.
        top_candidates += [
            candidate
            for candidate in reply.candidates[NODES_SHOWN:]
            if candidate.node == reply.node
        ]
        yield from _score_table(reply, top_candidates)
        if hidden_count := len(reply.candidates) - len(top_candidates):
            lowest_score = reply.candidates[-1].total
            yield f"{hidden_count} more feasible, with total scores down to {lowest_score}"
    if reply.refusals:
        yield ""
        yield from table(
            ("NODES", "REJECTED BY", "REASON", "NODE NAMES"), map(_refusal_row, reply.refusals)
        )
    if reply.eviction.node:
        yield ""
        yield f"It would fit on {reply.eviction.node} after preempting:"
        yield from (f"  {victim}" for victim in reply.eviction.pods)
    elif reply.eviction.refusal:
        yield ""
        yield f"Preemption does not help: {reply.eviction.refusal}"


def _refusal_row(refusal: pb.Refusal) -> tuple[str, ...]:
    return (
        str(len(refusal.nodes)),
        refusal.plugin,
        ", ".join(refusal.reasons),
        _abbreviate(refusal.nodes),
    )


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _score_table(reply: pb.ExplainReply, top_candidates: Sequence[pb.Candidate]) -> Iterator[str]:
    """Yield a table of some nodes' scores, without the plugins that give all of them zero."""
    rows = [
        (
            f"{plugin.name} x{plugin.weight}",
            *(str(candidate.scores[index]) for candidate in top_candidates),
        )
        for index, plugin in enumerate(reply.scorers)
        if any(candidate.scores[index] for candidate in top_candidates)
    ]
    rows.append(("total", *(str(candidate.total) for candidate in top_candidates)))
    yield from table(("SCORES", *(candidate.node for candidate in top_candidates)), rows)
