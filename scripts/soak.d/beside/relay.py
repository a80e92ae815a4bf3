"""Passes TCP connections on to another port of loopback. Killing it cuts them, and stopping it holds their bytes back.

    relay.py FROM_PORT TO_PORT
"""

import contextlib
import socket
import sys
import threading


def pump(source: socket.socket, target: socket.socket) -> None:
    target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    with contextlib.suppress(OSError):
        while piece := source.recv(1 << 16):
            target.sendall(piece)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def relay(client: socket.socket, port: int) -> None:
    with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", port)) as server:
        requests = threading.Thread(target=pump, args=(client, server))
        requests.start()
        pump(server, client)
        requests.join()


if __name__ == "__main__":
    listener = socket.create_server(("", int(sys.argv[1])))
    while True:
        threading.Thread(target=relay, args=(listener.accept()[0], int(sys.argv[2]))).start()
