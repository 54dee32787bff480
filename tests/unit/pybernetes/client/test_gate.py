import asyncio

import pytest

from pybernetes.client.gate import Gate
from pybernetes.machinery.errors import Timeout


async def test_a_call_behind_a_closed_gate_times_out():
    gate = Gate()
    gate.set_closed(True)
    with pytest.raises(Timeout, match="unreachable"):
        await gate.wait_open_within(0.01)


async def test_opening_lets_a_call_continue_with_the_rest_of_its_timeout():
    gate = Gate()
    gate.set_closed(True)
    asyncio.get_running_loop().call_soon(gate.set_closed, False)
    assert 0 < await gate.wait_open_within(600) < 600
