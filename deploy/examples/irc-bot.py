#!/usr/bin/env python3
"""Says each line of its input in an IRC channel:  irc-bot.py HOST PORT NICK '#CHANNEL'

For `gone-runner run --ack child`. A line is acknowledged only when the server has taken it, and any
failure ends the bot, so that the sender gives the line to the next one.
"""

import asyncio
import os
import sys

# An IRC line has 512 bytes, and the server puts our name before it.
LONGEST = 400
ANSWER_SECONDS = 60


class Irc:
    """One connection to the server."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer
        self.answers: asyncio.Queue[str] = asyncio.Queue(100)

    def send(self, line: str) -> None:
        """Sends one command."""
        self.writer.write(line.encode() + b"\r\n")

    async def listen(self) -> None:
        """Answers the server's pings and queues its answers, until it hangs up or refuses something."""
        while line := (await self.reader.readline()).decode(errors="replace").strip():
            words = line.split()[line.startswith(":") :]
            if words[0] == "PING":
                self.send("PONG " + " ".join(words[1:]))
            elif words[0] in ("001", "433", "PONG"):
                await self.answers.put(words[0])
            elif words[0][0] in "45" and words[0] != "422":  # 422: no message of the day
                sys.exit(f"irc-bot: the server refused: {line}")
        sys.exit("irc-bot: the server hung up")

    async def answer(self) -> str:
        """The next answer."""
        return await asyncio.wait_for(self.answers.get(), ANSWER_SECONDS)

    async def confirm(self, line: str) -> None:
        """Sends a command and waits until the server has carried it out: it answers in order."""
        self.send(line)
        self.send("PING :done")
        await self.answer()

    async def speak(self, nick: str, channel: str) -> None:
        """Joins the channel, then passes on the input."""
        self.send(f"NICK {nick}")
        self.send(f"USER {nick} 0 * :{nick}")
        # The server keeps the nick for a frozen predecessor until that misses a ping.
        while await self.answer() == "433":
            await asyncio.sleep(2)
            self.send(f"NICK {nick}")
        await self.confirm(f"JOIN {channel}")
        messages = asyncio.StreamReader(limit=8 << 20)
        await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(messages), sys.stdin)
        count = 0
        while message := await messages.readline():
            # A carriage return would end the command and begin another.
            if text := " ".join(message[:LONGEST].decode(errors="ignore").split()):
                await self.confirm(f"PRIVMSG {channel} :{text}")
            count += 1
            os.write(3, b"ack %d\n" % count)
        sys.exit(0)


async def main(host: str, port: str, nick: str, channel: str) -> None:
    """Runs until the input or the connection ends."""
    irc = Irc(*await asyncio.open_connection(host, int(port)))
    await asyncio.gather(irc.listen(), irc.speak(nick, channel))


asyncio.run(main(*sys.argv[1:]))
