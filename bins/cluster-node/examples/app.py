"""A client of cluster-node's --app in one file. It needs pyzmq.

    app.py ENDPOINT         prints what comes in
    app.py ENDPOINT send    sends each line of stdin to all nodes

In a program: `for event in App(ENDPOINT, credit=2000).events()`, and `App(ENDPOINT).send(b"...")`. It goes on after
restarts of its node. Each thread needs its own App."""
import collections, json, sys, time, zmq


class App:
    def __init__(self, endpoint, credit=0, report=lambda outcome: print(outcome, file=sys.stderr)):
        """`credit`: the most events in flight. `report` gets each outcome that is not a full success."""
        self.endpoint, self.credit, self.report = endpoint, credit, report
        self.cursor, self.counted, self.complete = "", 0, True  # the last event came `counted` after the cursor
        self.unanswered, self.size, self.most, self.bytes = collections.deque(), 0, 1, 0
        self.came, self.taken, self.heard = collections.deque(), 0, 0
        self.connect()

    def connect(self):
        self.socket = zmq.Context.instance().socket(zmq.DEALER)
        self.socket.linger, self.socket.reconnect_ivl, self.socket.sndhwm, self.socket.rcvhwm = 0, 20, 0, 0
        self.monitor = self.socket.get_monitor_socket(zmq.EVENT_DISCONNECTED)
        self.poller = zmq.Poller()
        self.poller.register(self.socket, zmq.POLLIN)
        self.poller.register(self.monitor, zmq.POLLIN)
        self.socket.connect(self.endpoint)
        place = f"{self.cursor}+{self.counted}" if self.cursor else ""
        room = self.credit - len(self.came)
        self.taken = min(room, 0)
        self.socket.send_multipart([b"hello", b"%d" % max(room, 0) if self.credit else b"", b"", place.encode()])
        for message in self.unanswered:  # a node that shuts down has answered every message that it accepted
            self.socket.send_multipart(message)

    def hear(self, timeout=None):
        """Reads what has arrived; waits `timeout` ms at most."""
        ended = self.monitor in dict(self.poller.poll(timeout))
        try:
            while True:  # including what arrived before the connection closed
                ended |= self.take(*self.socket.recv_multipart(zmq.NOBLOCK)) == "bye"
        except zmq.Again:
            self.heard = time.monotonic()
        if ended:
            self.socket.disable_monitor()
            self.monitor.close(0)
            self.socket.close()
            self.connect()

    def take(self, kind, *rest):
        if kind == b"welcome":
            welcome = json.loads(rest[0])
            self.most, self.bytes = welcome["messages"], welcome["bytes"]
            if self.credit and not (self.cursor and welcome["resumed"]):
                lost = [] if self.complete else [("gap", "", "", b"the node was killed")]
                self.came += [*lost, ("quorum", "", "", rest[0])]
                self.taken -= len(lost) + 1  # without credit
            self.cursor, self.counted, self.complete = welcome["cursor"], 0, False
        elif kind == b"sent":
            for outcome in json.loads(rest[0]):
                self.size -= sum(len(self.unanswered.popleft()[2]) for _ in range(outcome["count"]))
                if outcome.get("undelivered", "refused"):
                    self.report(outcome)
        elif kind == b"cursor":
            self.cursor, self.counted = rest[0].decode(), 0
        elif kind == b"bye":  # the node waits until this connection has ended
            self.complete = True
            return "bye"
        elif kind == b"error" and not rest[0].startswith(b"say hello"):  # for an earlier connection
            raise RuntimeError(rest[0].decode())
        elif kind not in (b"ping", b"error"):
            self.counted += 1
            self.came.append((kind.decode(), rest[0].decode(), rest[1].decode(), rest[2]))

    def events(self):
        """Each event as (kind, node, sequence, payload), forever; first `quorum`, with all `members`."""
        granted = 0
        while True:
            while self.came:
                self.taken += 1
                yield self.came.popleft()
                now = time.monotonic()
                if self.taken * 2 >= self.credit or self.taken > 0 and now > granted + 0.05:
                    self.socket.send_multipart([b"credit", b"%d" % self.taken])
                    self.taken, granted = 0, now
            self.hear(50 if self.taken > 0 else None)
            if self.taken > 0 and not self.came:  # credit also tells the node that those events have arrived
                self.socket.send_multipart([b"credit", b"%d" % self.taken])
                self.taken = 0

    def send(self, payload, to="*"):
        """Sends to a node, or all; blocks while too many are unanswered."""
        if len(payload) > 64 << 20:
            raise ValueError("a message has 64 MiB at most")
        if time.monotonic() > self.heard + 0.005:
            self.hear(0)
        while len(self.unanswered) >= self.most or self.unanswered and self.size + len(payload) > self.bytes:
            self.hear()
        self.unanswered.append([b"send", to.encode(), payload])
        self.size += len(payload)
        self.socket.send_multipart(self.unanswered[-1])

    def flush(self):
        """Waits for all answers."""
        while self.unanswered:
            self.hear()


if __name__ == "__main__":
    if sys.argv[2:] == ["send"]:
        app = App(sys.argv[1])
        for line in sys.stdin.buffer:
            app.send(line.rstrip(b"\n"))
        app.flush()
    else:
        for kind, node, sequence, payload in App(sys.argv[1], credit=2000).events():
            text = payload.decode(errors="replace")
            print(text if kind == "message" else f"# {kind} {node} {text}", flush=True)
