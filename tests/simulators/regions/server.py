"""What the HTTP servers of the simulated clouds share: a thread for each connection, TLS, and reading a request."""

from __future__ import annotations

import socket
import ssl
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from socketserver import TCPServer
from typing import Any, ClassVar

OURS = "/lab/"  # path on loopback for commands to the region itself


class CloudServer(ThreadingHTTPServer):
    """Endpoints at one address: plain HTTP on loopback, TLS with `certificate` for the hosts."""

    daemon_threads = True
    request_queue_size = 256
    patience: ClassVar[float]  # seconds until an idle connection is closed

    def __init__(self, address: tuple[str, int], handler: type[CloudHandler], certificate: Path | None) -> None:
        super().__init__(address, handler)
        self._context: ssl.SSLContext | None = None
        if certificate:
            self._context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            self._context.load_cert_chain(certificate)

    def finish_request(self, request: Any, client_address: Any) -> None:
        """The TLS handshake runs in the connection's thread, so that a silent client blocks no other."""
        request.settimeout(self.patience)
        if self._context is not None:
            request = self._context.wrap_socket(request, server_side=True)
        super().finish_request(request, client_address)

    def server_bind(self) -> None:
        """Without http.server's look-up of the host's name."""
        TCPServer.server_bind(self)

    def start(self) -> None:
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.02}, daemon=True).start()

    def stop(self) -> None:
        self.shutdown()
        self.server_close()

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore clients that disconnect."""
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)


class CloudHandler(BaseHTTPRequestHandler):
    """A subclass answers each request in `serve`."""

    protocol_version = "HTTP/1.1"

    def serve(self, body: bytes) -> None:
        raise NotImplementedError

    def drop(self) -> None:
        """Break the connection, so that the caller gets no answer."""
        self.close_connection = True
        self.connection.shutdown(socket.SHUT_RDWR)

    def _serve(self) -> None:
        self.serve(self._body())

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = _serve  # noqa: N815 - http.server's names

    def _body(self) -> bytes:
        if self.headers.get("Transfer-Encoding", "").lower() != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length") or 0))
        found = b""
        while size := int(self.rfile.readline().split(b";")[0], 16):
            found += self.rfile.read(size)
            self.rfile.readline()
        while self.rfile.readline().strip():
            pass
        return found

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002 - http.server's name
        pass
