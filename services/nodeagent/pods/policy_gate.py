"""Delays a new pod until the proxy has programmed its NetworkPolicies in the kernel.

The agent reports the pod's IP before it creates the sandbox, and waits for the pod to appear in the
proxy's nftables table. Like a CNI plugin that is down, a proxy that is down delays new pods.

Source: linux/netfilter/nf_tables.h, nfnetlink.h.
"""

import asyncio
import errno
import os
import socket
import struct
from contextlib import aclosing
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network
from typing import Final

from pybernetes.api.core_v1 import Pod
from pybernetes.api.networking_v1 import NetworkPolicy
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.contracts import policy_table
from pybernetes.linux.bridge_filter import lacks_bridge_filter
from pybernetes.linux.netlink_messages import (
    NLM_F_REQUEST,
    NLMSG_ERROR,
    NLMSGERR,
    NLMSGHDR,
    RESPONSE_BYTES_MAX,
    attribute,
    messages_in,
    text_attribute,
)
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.machinery.host_restrictions import NO_BRIDGE_FILTER, Restriction
from pybernetes.primitives.backoff import doubled_s

from ..config import Config
from ..core.pods.mirrors import is_static
from ..runtime.protocol import ContainerRuntime, StartError

NETLINK_NETFILTER = 12
NFNL_SUBSYS_NFTABLES = 10
GET_TABLE = NFNL_SUBSYS_NFTABLES << 8 | 1  # NFT_MSG_GETTABLE
GET_ELEMENT = NFNL_SUBSYS_NFTABLES << 8 | 13  # NFT_MSG_GETSETELEM
NESTED = 0x8000
NFTA_TABLE_NAME = 1
NFTA_SET_ELEM_LIST_TABLE = 1
NFTA_SET_ELEM_LIST_SET = 2
NFTA_SET_ELEM_LIST_ELEMENTS = 3
NFTA_LIST_ELEM = 1
NFTA_SET_ELEM_KEY = 1
NFTA_DATA_VALUE = 1
NFTABLES_UNAVAILABLE_ERRNOS: Final = (
    errno.EPROTONOSUPPORT,
    errno.EOPNOTSUPP,
    errno.EINVAL,
    errno.EPERM,
)
OWN_CNI: Final = Restriction(
    "the container runtime has its own CNI configuration",
    "accept the gap, if that CNI plugin enforces them",
)
WAIT_S: Final = 10.0
"""How long to wait for the proxy before emitting a pod event and retrying with backoff."""
POLL_INITIAL_S = 0.002
POLL_MAX_S = 0.05
TIMEOUT_MESSAGE: Final = "the proxy has not applied the pod's NetworkPolicies yet; is it running?"


class PolicyGate:
    """The NetworkPolicy gate for the pods of one node."""

    def __init__(self, config: Config, runtime: ContainerRuntime, client: ObjectsClient) -> None:
        self._config = config
        self._runtime = runtime
        self._client = client
        self._table_name = policy_table.name(IPv4Network(config.cluster_cidr))
        self._table_query = text_attribute(NFTA_TABLE_NAME, self._table_name)

    def annotations(self) -> dict[str, str]:
        """Return the Node annotation that says whether policies are enforced, or why not.

        It is not cached, because the proxy may load br_netfilter after the agent has started.
        """
        if self._why_never_enforced:
            return {policy_table.ANNOTATION: self._why_never_enforced}
        if lacks_bridge_filter(has_node_networks=self._runtime.has_node_network):
            return {policy_table.ANNOTATION: str(NO_BRIDGE_FILTER)}
        return {policy_table.ANNOTATION: policy_table.ENFORCED}

    async def publish_ip_and_wait(self, pod: Pod, ip: str) -> None:
        """If policies are in use, write the pod's IP to its status and wait for the proxy.

        A static pod does not wait, because it must not depend on the API server. Its traffic is
        blocked until its mirror pod is known. Raises StartError, ApiError.
        """
        if self._why_never_enforced or is_static(pod) or not await self._must_wait(pod):
            return
        await self._publish_ip(pod, ip)
        await self._wait_for_proxy(pod, ip)

    async def _publish_ip(self, pod: Pod, ip: str) -> None:
        meta = pod.metadata
        status = {"podIP": ip, "podIPs": [{"ip": ip}]}
        patch = {"metadata": {"uid": meta.uid}, "status": status}
        await self._client.patch(
            Pod, meta.name, patch, meta.namespace, patch_type=PatchType.MERGE, subresource="status"
        )

    async def _wait_for_proxy(self, pod: Pod, ip: str) -> None:
        """Poll until the pod is in the proxy's table. Raises StartError after WAIT_S."""
        query = _pod_query(self._table_name, ip, pod.metadata.uid)
        loop = asyncio.get_running_loop()
        polls = 0
        deadline_s = loop.time() + WAIT_S
        while not self._nftables_has(GET_ELEMENT, query):
            if loop.time() > deadline_s:
                raise StartError("FailedCreatePodSandBox", TIMEOUT_MESSAGE)
            pause_s = doubled_s(polls, initial_s=POLL_INITIAL_S, max_s=POLL_MAX_S)
            await asyncio.sleep(pause_s)
            polls += 1
            # In a long wait, check whether the policies have been deleted meanwhile.
            if pause_s >= POLL_MAX_S and not await self._must_wait(pod):
                return

    async def _must_wait(self, pod: Pod) -> bool:
        """Return whether the pod must wait for the proxy.

        The proxy's table shows that policies are in use. Without it the API server is asked, since
        the proxy may not have seen the cluster's first NetworkPolicy yet.
        """
        if self._nftables_has(GET_TABLE, self._table_query):
            return True
        pages = self._client.pages(NetworkPolicy, pod.metadata.namespace, limit=1)
        try:
            async with aclosing(pages):
                return bool((await anext(pages)).items)
        except Forbidden, NotFound:
            # The API server is a third party's, so there is no Pybernetes proxy to wait for.
            return False

    @cached_property
    def _rootless_network(self) -> RootlessNetwork | None:
        """The network namespace of a rootless cluster's pods; None if it has none of its own."""
        config = self._config
        return RootlessNetwork.find(
            config.rootless_network, config.cluster_cidr, config.service_cidr
        )

    @cached_property
    def _why_never_enforced(self) -> str:
        """Why no proxy can enforce policies for this node; empty if one can."""
        if self._runtime.name == "fake":
            return "the fake runtime has no pod network"
        if self._pods_share_host_network():
            return "pods share the host's network"
        if not self._runtime.uses_bridge:
            return str(OWN_CNI)
        try:
            self._nftables_has(GET_TABLE, self._table_query)  # only to see whether it responds
        except OSError as error:
            if error.errno in NFTABLES_UNAVAILABLE_ERRNOS:
                cause = f"nftables is not available: {error.strerror}"
                return str(Restriction(cause, "sudo modprobe nf_tables"))
        return ""

    def _pods_share_host_network(self) -> bool:
        # Only a rootless cluster takes its pod IPs from 127/8. Unless it has a network namespace of
        # its own, those are addresses of the host's loopback interface.
        has_loopback_ips = IPv4Network(self._config.cluster_cidr).is_loopback
        if self._runtime.shares_network:
            return True
        return has_loopback_ips and self._rootless_network is None

    def _nftables_has(self, request_type: int, attributes: bytes) -> bool:
        """Query nftables for one object. Blocks for microseconds. Raises OSError."""
        body = struct.pack(">BBH", socket.AF_INET, 0, 0) + attributes  # struct nfgenmsg
        size = NLMSGHDR.size + len(body)
        if self._rootless_network is None:
            connection = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, NETLINK_NETFILTER)
        else:
            (connection,) = self._rootless_network.sockets(
                socket.SOCK_RAW, family=socket.AF_NETLINK, protocol=NETLINK_NETFILTER
            )
        with connection:
            header = NLMSGHDR.pack(size, request_type, NLM_F_REQUEST, 0, 0)
            connection.send(header + body)
            response = connection.recv(RESPONSE_BYTES_MAX)
            message_type, content = next(messages_in(response))
        if message_type != NLMSG_ERROR:
            return True
        code = -NLMSGERR.unpack_from(content)[0]
        if code == errno.ENOENT:
            return False
        raise OSError(code, os.strerror(code))


def _pod_query(table_name: str, ip: str, uid: str) -> bytes:
    """Return the attributes that look a pod up in the proxy's set of pods."""
    value = attribute(NFTA_DATA_VALUE, policy_table.pod_key(IPv4Address(ip).packed, uid))
    key = _nested_attribute(NFTA_SET_ELEM_KEY, value)
    element = _nested_attribute(NFTA_LIST_ELEM, key)
    elements = _nested_attribute(NFTA_SET_ELEM_LIST_ELEMENTS, element)
    table = text_attribute(NFTA_SET_ELEM_LIST_TABLE, table_name)
    pod_set = text_attribute(NFTA_SET_ELEM_LIST_SET, policy_table.PODS)
    return table + pod_set + elements


def _nested_attribute(kind: int, content: bytes) -> bytes:
    return attribute(kind | NESTED, content)
