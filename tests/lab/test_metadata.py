from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from bootstrap.lab.metadata import TREES, Request, Response, body_length, head_of, parse_request, respond
from bootstrap.lab.records import HostRecord
from bootstrap.lab.roster import Roster
from tests.lab.folders import EXTRA, FEWER, MANAGER, WORKER, cluster, roster

HEADER = {"x-bootstrap-metadata": "1"}


def ask(folder: Path, path: str, source: str = MANAGER.address, **more: Any) -> Response:
    found = roster(folder, running=frozenset({MANAGER.hostname, EXTRA.hostname}), booted=frozenset({WORKER.hostname}))
    return respond(Request(more.pop("method", "GET"), path, source, **more), found)


def read_json(folder: Path, path: str, source: str = MANAGER.address) -> Any:
    response = ask(folder, path, source, headers=HEADER)
    assert (response.status, response.content_type) == (200, "application/json")
    return json.loads(response.body)


def test_identity_is_that_of_the_source_address(tmp_path: Path) -> None:
    cluster(tmp_path)
    assert read_json(tmp_path, "/bootstrap/v1/identity") == {
        "instance": "i-00000000000000001",
        "hostname": "prod-managers-a-1",
        "cluster": "prod",
        "uid": "u-1",
        "role": "manager",
        "pool": "managers",
        "zone": "a",
        "address": "10.91.0.11",
        "state": "running",
    }
    worker = read_json(tmp_path, "/bootstrap/v1/identity", WORKER.address)
    assert (worker["hostname"], worker["pool"], worker["zone"]) == ("prod-web-1", "web", "b")


def test_a_client_is_running_or_terminating(tmp_path: Path) -> None:
    cluster(tmp_path)
    assert read_json(tmp_path, "/bootstrap/v1/identity", WORKER.address)["state"] == "running"
    assert read_json(tmp_path, "/bootstrap/v1/identity", EXTRA.address)["state"] == "terminating"


def test_instances_lists_every_host_with_its_state(tmp_path: Path) -> None:
    found = read_json(cluster(tmp_path), "/bootstrap/v1/instances")["instances"]
    assert [(one["hostname"], one["state"]) for one in found] == [
        ("prod-managers-a-1", "running"),
        ("prod-web-1", "stopped"),
        ("prod-web-2", "terminating"),
    ]
    assert set(found[0]) == {"instance", "hostname", "role", "pool", "zone", "address", "state", "others", "created"}


def test_workers_may_not_list_instances(tmp_path: Path) -> None:
    assert ask(cluster(tmp_path), "/bootstrap/v1/instances", WORKER.address, headers=HEADER).status == 403


@pytest.mark.parametrize("headers", [{}, {"x-bootstrap-metadata": "0"}, HEADER | {"x-forwarded-for": "10.0.0.1"}])
def test_the_header_is_required(tmp_path: Path, headers: dict[str, str]) -> None:
    cluster(tmp_path)
    assert ask(tmp_path, "/bootstrap/v1/identity", headers=headers).status == 403
    assert ask(tmp_path, "/bootstrap/v1/instances", headers=headers).status == 403


def test_other_clients_get_404(tmp_path: Path) -> None:
    cluster(tmp_path)
    for path in ("/bootstrap/v1/identity", "/bootstrap/v1/instances", "/cloud-init/user-data", "/"):
        assert ask(tmp_path, path, "10.91.0.2", headers=HEADER).status == 404


def test_the_seed_of_cloud_init(tmp_path: Path) -> None:
    cluster(tmp_path)
    meta = json.loads(ask(tmp_path, "/cloud-init/meta-data").body)
    assert meta == {
        "instance-id": MANAGER.instance,
        "local-hostname": MANAGER.hostname,
        "public-keys": ["ssh-ed25519 AAAA prod"],
    }
    assert ask(tmp_path, "/cloud-init/user-data", WORKER.address).body == b"#!/bin/sh\n# web\n"
    assert ask(tmp_path, "/cloud-init/vendor-data") == Response(200)
    assert json.loads(ask(tmp_path, "/cloud-init/network-config").body) == {"config": "disabled"}


def test_missing_user_data_is_a_temporary_error(tmp_path: Path) -> None:
    """With an empty script, cloud-init would never run the real one."""
    cluster(tmp_path)
    (tmp_path / "hosts" / MANAGER.hostname / "user-data").unlink()
    assert ask(tmp_path, "/cloud-init/user-data").status == 503


def test_broken_records_are_a_503(tmp_path: Path) -> None:
    """A missing host would count as deleted."""
    cluster(tmp_path)
    (tmp_path / "hosts" / WORKER.hostname / "host.json").write_text("{")
    response = ask(tmp_path, "/bootstrap/v1/instances", headers=HEADER)
    assert (response.status, b"cannot read" in response.body) == (503, True)


@pytest.mark.parametrize("path", ["/bootstrap/v1/identity", "/cloud-init/user-data"])
def test_only_get_and_head_are_allowed(tmp_path: Path, path: str) -> None:
    cluster(tmp_path)
    assert ask(tmp_path, path, method="HEAD", headers=HEADER).status == 200
    assert ask(tmp_path, path, method="PUT", headers=HEADER).status == 405


@pytest.mark.parametrize("path", ["/", "/latest/meta-data/", "/bootstrap/v1/", "/cloud-init/x", "/bootstrap"])
def test_unknown_paths_are_a_404(tmp_path: Path, path: str) -> None:
    assert ask(cluster(tmp_path), path, headers=HEADER).status == 404


def test_a_tree_can_be_added(tmp_path: Path) -> None:

    class Tokens:
        def claims(self, request: Request) -> bool:
            return request.path.startswith("/latest/")

        def answer(self, request: Request, host: HostRecord, roster: Roster) -> Response:
            return Response(200, f"{request.method} {request.body.decode()} {host.instance}".encode())

    request = Request("PUT", "/latest/api/token", WORKER.address, body=b"x")
    response = respond(request, roster(cluster(tmp_path)), (*TREES, Tokens()))
    assert response.body == f"PUT x {WORKER.instance}".encode()


@given(method=st.text(), path=st.text(), query=st.text(), headers=st.dictionaries(st.text(), st.text()))
@settings(FEWER, suppress_health_check=[HealthCheck.function_scoped_fixture])
def test_random_requests_get_a_response(
    tmp_path: Path, method: str, path: str, query: str, headers: dict[str, str]
) -> None:
    if not (tmp_path / "fabric.json").exists():
        cluster(tmp_path)
    for prefix in ("", "/bootstrap/", "/cloud-init/"):
        response = ask(tmp_path, prefix + path, method=method, query=query, headers=headers)
        assert response.status in {200, 403, 404, 405}


def test_a_request_is_parsed() -> None:
    head = b"GET /bootstrap/v1/identity?a=b HTTP/1.1\r\nHost: x\r\nX-Bootstrap-Metadata:1 \r\n\r\n"
    assert parse_request(head, "10.91.0.11") == Request(
        "GET", "/bootstrap/v1/identity", "10.91.0.11", "a=b", {"host": "x", "x-bootstrap-metadata": "1"}
    )


def test_a_request_without_headers() -> None:
    assert parse_request(b"GET / HTTP/1.0\r\n\r\n", "10.91.0.11") == Request("GET", "/", "10.91.0.11")


@pytest.mark.parametrize(
    "head",
    [
        b"",
        b"\r\n",
        b"GET /\r\n\r\n",
        b"GET http://x/ HTTP/1.1\r\n\r\n",
        b"GET / HTTP/2\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: x\r\n",
        b"GET / HTTP/1.1\r\nHost: x",
        b"GET / HTTP/1.1\r\nno colon\r\n\r\n",
        b"GET / HTTP/1.1\r\nA: b\r\n folded: c\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01",
    ],
)
def test_invalid_requests_are_none(head: bytes) -> None:
    assert parse_request(head, "10.91.0.11") is None


@FEWER
@given(st.binary(max_size=300))
def test_random_bytes(data: bytes) -> None:
    for head in (data, b"GET / HTTP/1.1\r\n" + data + b"\r\n\r\n"):
        request = parse_request(head, "10.91.0.11")
        assert request is None or request.path.startswith("/")


@pytest.mark.parametrize(
    ("headers", "length"),
    [
        ({}, 0),
        ({"content-length": "12"}, 12),
        ({"content-length": "65536"}, 65536),
        ({"content-length": "65537"}, None),
        ({"content-length": "-1"}, None),
        ({"content-length": "٣"}, None),
        ({"content-length": "9" * 5000}, None),
        ({"content-length": ""}, None),
        ({"transfer-encoding": "chunked"}, None),
    ],
)
def test_the_length_of_a_body(headers: dict[str, str], length: int | None) -> None:
    assert body_length(headers) == length


def test_the_head_of_a_response() -> None:
    head = head_of(Response(403, b"no\n", "text/plain", (("Metadata-Flavor", "Google"),)))
    assert head == (
        b"HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: 3\r\n"
        b"Connection: close\r\nMetadata-Flavor: Google\r\n\r\n"
    )
