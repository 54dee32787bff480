"""Requests a path of the API server with the pod's ServiceAccount; fails unless it gets 200."""

import os
import socket
import ssl
import sys

ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"

with open(f"{ACCOUNT}/token") as file:
    token = file.read()
host = os.environ["KUBERNETES_SERVICE_HOST"]
tls = ssl.create_default_context(cafile=f"{ACCOUNT}/ca.crt")
connection = tls.wrap_socket(socket.create_connection((host, 443)), server_hostname=host)
connection.sendall(f"GET {sys.argv[1]} HTTP/1.0\r\nAuthorization: Bearer {token}\r\n\r\n".encode())
status_line = connection.makefile().readline()
sys.exit(0 if " 200 " in status_line else status_line)
