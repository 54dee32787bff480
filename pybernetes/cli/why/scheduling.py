"""`pybernetes why pod/NAME`: the scheduler's explanation for a pod."""

import asyncio
from collections.abc import Iterator, Sequence

import grpc

from pybernetes.cluster.spec import LOOPBACK, ClusterError, ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.operations.table import table
from pybernetes.rpc.scheduling import v1_pb2 as pb
from pybernetes.rpc.scheduling import v1_pb2_grpc as pb_grpc

TIMEOUT_S = 30.0
"""User plugins are called for each of thousands of nodes."""
NODES_SHOWN = 4
"""How many of the best feasible nodes are shown side by side."""
NAMES_SHOWN = 3


def explain(spec: ClusterSpec, namespace: str, name: str, node: str = "") -> str:
    """Explain a pod's placement, or only the result for `node`. Raises ClusterError."""

    async def as_admin() -> pb.ExplainReply:
        async with dial(
            f"{LOOPBACK}:{spec.ports['scheduler']}", TlsFiles.of_admin(spec.pki)
        ) as channel:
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
    for each in reply.refusals:
        if node in each.nodes:
            yield f"{node} could not run {pod}: {', '.join(each.reasons)} ({each.plugin})"
            return
    for rank, candidate in enumerate(reply.candidates, 1):
        if candidate.node == node:
            yield f"{node} could run {pod}; it ranks {rank} of {len(reply.candidates)}."
            yield ""
            best = reply.candidates[:1] if rank > 1 else ()
            yield from _scores(reply, [candidate, *best])
            return
    is_evaluated = reply.refusals or reply.candidates
    raise ClusterError(f"{node}: there is no such node" if is_evaluated else f"{pod} {reply.state}")


def lines(pod: str, reply: pb.ExplainReply) -> Iterator[str]:
    """Yield the lines of the scheduler's explanation."""
    refused = sum(len(each.nodes) for each in reply.refusals)
    count = refused + len(reply.candidates)
    if reply.node:
        yield f"{pod} is on {reply.node}" + (f", {reply.state}" if reply.state else "")
    else:
        yield f"{pod} {reply.state or 'has no node yet'}"
    if count:
        again = "If it were rescheduled now, " if reply.node else "Now "
        yield f"{again}{len(reply.candidates)} of {count} nodes could run it."
    for each in reply.refusals:
        if reply.node in each.nodes:
            yield f"{reply.node} could not: {', '.join(each.reasons)} ({each.plugin})"
    if reply.candidates:
        yield ""
        top_candidates = list(reply.candidates[:NODES_SHOWN])
        top_candidates += [
            each for each in reply.candidates[NODES_SHOWN:] if each.node == reply.node
        ]
        yield from _scores(reply, top_candidates)
        if more := len(reply.candidates) - len(top_candidates):
            yield f"{more} more feasible, with total scores down to {reply.candidates[-1].total}"
    if reply.refusals:
        yield ""
        yield from table(
            ("NODES", "REJECTED BY", "REASON", "NODE NAMES"), map(_refusal, reply.refusals)
        )
    if reply.eviction.node:
        yield ""
        yield f"It would fit on {reply.eviction.node} after preempting:"
        yield from (f"  {each}" for each in reply.eviction.pods)
    elif reply.eviction.refusal:
        yield ""
        yield f"Preemption does not help: {reply.eviction.refusal}"


def _refusal(refusal: pb.Refusal) -> tuple[str, ...]:
    return (
        str(len(refusal.nodes)),
        refusal.plugin,
        ", ".join(refusal.reasons),
        _abbreviate(refusal.nodes),
    )


def _abbreviate(names: Sequence[str]) -> str:
    more = len(names) - NAMES_SHOWN
    return ", ".join(names[:NAMES_SHOWN]) + (f" and {more} more" if more > 0 else "")


def _scores(reply: pb.ExplainReply, top_candidates: Sequence[pb.Candidate]) -> Iterator[str]:
    """Yield a table of some nodes, without rows of zeros."""
    rows = [
        (f"{plugin.name} x{plugin.weight}", *(str(each.scores[index]) for each in top_candidates))
        for index, plugin in enumerate(reply.scorers)
        if any(each.scores[index] for each in top_candidates)
    ]
    rows.append(("total", *(str(each.total) for each in top_candidates)))
    yield from table(("SCORES", *(each.node for each in top_candidates)), rows)
