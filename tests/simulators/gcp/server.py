"""The fake project's HTTP server on loopback, with one thread per connection."""

from __future__ import annotations

import gzip
from collections.abc import Callable
from pathlib import Path

from tests.simulators.regions.server import CloudHandler, CloudServer

Answering = Callable[[str, str, dict[str, str], bytes], tuple[int, dict[str, str], bytes]]


class AnswerLostError(Exception):
    """The connection breaks before the answer."""


class Server(CloudServer):
    """Passes each request to `answer(method, target, headers, body) -> (status, headers, body)`."""

    patience = 300.0

    def __init__(
        self, answer: Answering, address: tuple[str, int] = ("127.0.0.1", 0), certificate: Path | None = None
    ) -> None:
        super().__init__(address, _Request, certificate)
        self.answer = answer


class _Request(CloudHandler):
    disable_nagle_algorithm = True
    server: Server

    def serve(self, body: bytes) -> None:
        headers = {name.lower(): value for name, value in self.headers.items()}
        if headers.get("content-encoding") == "gzip":
            body = gzip.decompress(body)
        try:
            status, answered, text = self.server.answer(self.command, self.path, headers, body)
        except AnswerLostError:
            self.drop()
            return
        self.send_response_only(status)  # the date is in the answer
        for name, value in {**answered, "Content-Length": str(len(text))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text)
