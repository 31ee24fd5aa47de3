"""Requests to a server on loopback."""

import base64
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from bootstrap.agent.alerts import webhook
from bootstrap.agent.alerts.formats import Request
from bootstrap.agent.alerts.webhook import Result, call

pytestmark = pytest.mark.process


class Handler(BaseHTTPRequestHandler):
    """The end of the path is the status."""

    def do_POST(self):
        self.server.requests.append((self.path, self.headers, self.rfile.read(int(self.headers["Content-Length"]))))
        if self.path.endswith("slow"):
            for _ in range(10):
                self.wfile.write(b"H")
                time.sleep(0.1)
            return
        self.send_response(int(self.path[-3:]))
        self.send_header("Location", "/secret/200")
        self.send_header("Retry-After", "2.5")
        self.end_headers()
        self.wfile.write(self.path.encode())

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = False  # so that they end with the test
        server.requests, server.place = [], f"127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("status", "result"),
    [(204, Result()), (302, Result("HTTP status 302", False, 2.5)), (429, Result("HTTP status 429", False, 2.5)),
     (400, Result("HTTP status 400", True, 2.5))],
)  # fmt: skip
def test_only_the_status_decides_and_no_redirect_is_followed(server, status, result):
    assert call(Request(f"http://{server.place}/secret/{status}", b"{}"), {}) == result
    assert len(server.requests) == 1


def test_a_login_in_the_url_becomes_a_header(server):
    call(Request(f"http://:t%40k@{server.place}/200", b"text", "text/plain"), {})

    ((_, headers, body),) = server.requests
    assert (base64.b64decode(headers["Authorization"].removeprefix("Basic ")), body) == (b":t@k", b"text")


def test_the_proxy_is_used_except_for_the_names_in_no_proxy(server):
    proxies = {"http": f"http://{server.place}", "no_proxy": ".example.org, localhost"}
    for host in ("127.0.0.1", "localhost"):
        call(Request(f"http://{host}:{server.server_port}/200", b"{}"), proxies)

    assert [path for path, _, _ in server.requests] == [f"http://{server.place}/200", "/200"]


def test_a_slow_answer_ends_at_the_timeout(server, monkeypatch):
    monkeypatch.setattr(webhook, "TIMEOUT", 0.5)

    assert call(Request(f"http://{server.place}/slow", b"{}"), {}).error == "no answer within 0.5 s"


@pytest.mark.parametrize(
    "url", ["https://{}/secret/200", "http://{}/secret 200", "http://{}x/secret", "ftp://{}/secret"]
)
def test_an_error_has_no_part_of_the_url(server, url):
    error = call(Request(url.format(server.place), b"{}"), {}).error

    assert error
    assert "secret" not in error
    assert "127" not in error
