"""Tells each client which socket has accepted it, its own address, and the port at which the service thinks it is."""

import os
import select
import socket
import sys

if len(sys.argv) > 1:
    first, second = map(int, sys.argv[1:])
    listeners = {
        socket.create_server(("127.0.0.1", first)): "local",
        socket.create_server(("10.0.0.77", first)): "public",
        socket.create_server(("::", second), family=socket.AF_INET6, dualstack_ipv6=True): "both",
    }
else:
    listeners = {socket.socket(fileno=3): "activated"}

while True:
    for listener in select.select(listeners, [], [])[0]:
        connection, (client, *_) = listener.accept()
        with connection, open(os.environ.get("STATE_DIRECTORY", "/run") + "/clients", "a") as clients:
            print(client, file=clients, flush=True)
            connection.sendall(f"{listeners[listener]} {client} {connection.getsockname()[1]}\n".encode())
