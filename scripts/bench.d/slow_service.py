"""A service that takes 1 ms for each request: slow_service.py PORT DIR. A write changes a block of DIR/database."""

import os
import random
import socket
import sys
import threading
import time

BLOCK = 4096
RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 600\r\n\r\n" + b"x" * 600
THREADS = 16


def serve(connection: socket.socket, database: int) -> None:
    """Responds until the other side closes the connection, or asks for that."""
    with connection, connection.makefile("rb") as reader:
        while request_line := reader.readline():
            headers = dict(line.lower().split(b":", 1) for line in iter(reader.readline, b"\r\n"))
            body = reader.read(int(headers.get(b"content-length", 0)))

            if request_line.startswith(b"POST"):
                blocks = max(os.fstat(database).st_size // BLOCK, 1)
                os.pwrite(database, body, random.randrange(blocks) * BLOCK)
            time.sleep(0.001)

            connection.sendall(RESPONSE)
            if b"close" in headers.get(b"connection", b""):
                return


def accept(listener: socket.socket, database: int) -> None:
    while True:
        try:
            serve(listener.accept()[0], database)
        except (OSError, ValueError):
            continue


def main() -> None:
    database = os.open(os.path.join(sys.argv[2], "database"), os.O_RDWR | os.O_CREAT)
    listener = socket.create_server(("127.0.0.1", int(sys.argv[1])), backlog=128)

    for _ in range(THREADS):
        threading.Thread(target=accept, args=(listener, database)).start()


if __name__ == "__main__":
    main()
