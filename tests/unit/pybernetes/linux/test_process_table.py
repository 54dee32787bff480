import socket
import subprocess
import sys

import pytest

from pybernetes.linux import process_table

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")

SLOW_EXIT = """
import ctypes, os, threading, time

def outlive_the_main_thread():
    while open("/proc/self/cmdline").read():
        time.sleep(0.001)
    print(flush=True)
    time.sleep(0.2)
    os._exit(0)

threading.Thread(target=outlive_the_main_thread).start()
ctypes.CDLL(None).pthread_exit(None)
"""


def test_an_exiting_process_has_closed_its_sockets_after_the_wait():
    ours, theirs = socket.socketpair()
    with ours, theirs, subprocess.Popen([sys.executable, "-c", SLOW_EXIT], stdout=theirs) as child:
        theirs.close()
        assert ours.recv(1) == b"\n"
        assert process_table.arguments_of(child.pid) == []
        process_table.wait_for_exiting(timeout_s=30)
        assert ours.recv(1, socket.MSG_DONTWAIT) == b""
