"""The program of the test pods of `pybernetes doctor`. It is passed to Python with `-c`.

`serve` listens on PORT. `probe TARGETS` tries each target of a JSON object, which maps names to a
host and port. If any fails, the program prints the errors by target and exits with 1, so that the
errors become the pod's termination message. Only the standard library is used.
"""

import json
import os
import socket
import sys
import threading
import time

PORT = 8080
DEADLINE_S = 10.0
RETRY_S = 0.05
"""The retry interval; the server may still be starting, or the proxy may not have its
endpoint yet.
"""
GREETING = b"pybernetes doctor"
CA = "/var/run/secrets/kubernetes.io/serviceaccount/ca.crt"


def serve(address: str) -> None:
    """Accept connections and send each client a greeting."""
    with socket.create_server((address, PORT)) as server:
        while True:
            with server.accept()[0] as client:
                client.sendall(GREETING)


def attempt(name: str, host: str, port: int) -> None:
    """Try a target once. Raises OSError.

    The name selects the check: `dns` resolves the host, `api` makes a TLS handshake, and `egress`
    expects an outside server not to reset the connection. Any other target must be a `serve` pod.
    """
    if name == "dns":
        socket.gethostbyname(host)
        return
    with socket.create_connection((host, port)) as connection:
        # The proxy accepts a connection before it has reached the backend, so wait for data.
        if name == "api":
            import ssl

            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.load_verify_locations(CA)
            context.wrap_socket(connection, server_hostname="kubernetes").close()
        elif name == "egress":
            connection.settimeout(1)
            try:
                connection.recv(1)  # a rootless cluster resets it if the server is unreachable
            except TimeoutError:
                return  # success: the connection has stayed open
        elif connection.recv(len(GREETING)) != GREETING:
            raise OSError("the connection was closed")


def probe(targets: dict[str, tuple[str, int]]) -> dict[str, str]:
    """Try all targets at once; return the last error of each one that never worked."""
    # Each target's thread retries until it succeeds, and then removes the target from here.
    errors = dict.fromkeys(targets, "timed out")

    def repeat(name: str) -> None:
        while name in errors:
            try:
                attempt(name, *targets[name])
                del errors[name]
            except (OSError, UnicodeError) as error:
                errors[name] = str(error)
                time.sleep(1 if name == "egress" else RETRY_S)

    threads = [threading.Thread(target=repeat, args=(name,), daemon=True) for name in targets]
    deadline = time.monotonic() + DEADLINE_S
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(deadline - time.monotonic())
    return dict(errors)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(os.environ["POD_IP"])  # never returns
    if failed := probe(json.loads(sys.argv[2])):
        sys.exit(json.dumps(failed))
