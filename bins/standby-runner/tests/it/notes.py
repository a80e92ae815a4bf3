"""notes.py DIRECTORY PORT: keeps notes in files that it never syncs. One line in, one line out."""

import mmap
import os
import signal
import socketserver
import sys
import time
from pathlib import Path

MAPPED = []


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
                case ["map", name]:
                    MAPPED.append(mmap.mmap(os.open(name, os.O_RDWR), 0))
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
