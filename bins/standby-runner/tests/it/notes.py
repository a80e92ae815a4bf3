"""notes.py DIRECTORY PORT: keeps notes in files that it never syncs. One line in, one line out."""

import ctypes
import mmap
import os
import signal
import socketserver
import sys
import time
from pathlib import Path

MAPPED = {}
LIBC = ctypes.CDLL(None)
LIBC.mmap.restype = ctypes.c_void_p


def mapping(name, size):
    """As a C program does it. Python's own mappings keep a descriptor, whose closing would write them back."""
    file = os.open(name, os.O_RDWR | os.O_CREAT)
    os.ftruncate(file, size)
    address = LIBC.mmap(None, size, mmap.PROT_READ | mmap.PROT_WRITE, mmap.MAP_SHARED, file, ctypes.c_long(0))
    os.close(file)
    return address


class Notes(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            match line.decode().split():
                case ["put", name, text]:
                    Path(name).write_text(text)
                    answer = "ok"
                case ["put-and-close", name]:
                    Path(name).touch()
                    return
                case ["get", name]:
                    answer = Path(name).read_text() if Path(name).exists() else "none"
                case ["open", name]:
                    try:
                        os.close(os.open(name, os.O_RDONLY))
                        answer = "ok"
                    except PermissionError:
                        answer = "denied"
                case ["list", name]:
                    answer = " ".join(sorted(os.listdir(name)))
                case ["slow", name]:
                    Path(name).touch()
                    time.sleep(2)
                    answer = "done"
                case ["append-and-hang", name]:
                    with open(name, "a") as file:
                        file.write("attempt\n")
                    time.sleep(600)
                    answer = "done"
                case ["map", name, text]:
                    if name not in MAPPED:
                        MAPPED[name] = mapping(name, len(text))
                    ctypes.memmove(MAPPED[name], text.encode(), len(text))
                    answer = "ok"
                case ["map-once", name, text]:
                    address = mapping(name, len(text))
                    ctypes.memmove(address, text.encode(), len(text))
                    LIBC.munmap(ctypes.c_void_p(address), len(text))
                    answer = "ok"
                case ["echo"]:
                    self.wfile.write(self.rfile.read())
                    return
                case words:
                    answer = " ".join(words)
            self.wfile.write(f"{answer}\n".encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 128


os.chdir(sys.argv[1])
signal.signal(signal.SIGHUP, lambda *_: Path("reloaded").write_text("yes"))
Server(("127.0.0.1", int(sys.argv[2])), Notes).serve_forever()
