"""Sites on three entry nodes of `local`, with certificates from pebble."""

import gzip
import http.client
import ssl

import pytest

from tests.e2e.face import eventually
from tests.e2e.https.rig import ask, browse, connect, local_sites, open_websocket
from tests.support.self_signed import self_signed

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SHOP = "shop.example.test"
BLOG = "blog.example.test"
SITES = {
    SHOP: {"service": "shop_web:8080", "paths": {"/v2": "shop_api:8080", "/v2/socket": "shop_echo:8080"}},
    BLOG: {"service": "blog_web:8080", "tls": "internal"},
}
PROXY = "https_entry-proxy"
CERTS = "https_certs"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with local_sites(
        tmp_path_factory.mktemp("https"), "sites", "managers: {count: 1}\npools: {edge: {count: 3}}\n"
    ) as one:
        one.start("sites-managers-a-1")
        assert one.docker("secret", "ls", "-q") == one.docker("service", "ls", "-q") == ""
        manager = {"placement": {"constraints": ["node.role == manager"]}}
        one.add_stack("shop", web=manager, api=manager, echo=manager)
        one.add_stack("blog", web=manager, api=manager)
        one.authority.point([SHOP, "www.example.test"], one.entries())
        one.sites = dict(SITES)
        one.first = one.up()
        one.issued_first = one.authority.issued()
        yield one


@pytest.fixture
def sites(cluster):
    cluster.sites = dict(SITES)
    cluster.more = {}
    cluster.stacks = ["shop", "blog"]
    cluster.up()
    return cluster


def trust_internal(sites):
    return ssl.create_default_context(cadata=sites.face.healthy()["https"]["root_certificate"])


def messages(document, kind):
    return {one["code"]: one["message"] for one in document[kind]}


def test_all_entry_nodes_serve_one_certificate(sites, tmp_path):
    entries = sites.entries()
    answers = [sites.get(one, SHOP) for one in entries]

    assert [one["certificate"] for one in sites.first["https"]["sites"]] == ["valid", "valid"]
    assert sorted(sites.first["https"]["addresses"]) == sorted(entries)
    assert (len(answers), len({one.serial for one in answers}), sites.issued_first) == (3, 1, 1)
    assert {one.body.decode() for one in answers} == {f"shop_web sees {answers[0].client} at /"}
    assert sites.face.plan()["changes"] == []
    page = f"shop_web sees {answers[0].client} at /"
    assert page in browse(tmp_path / "tcp", sites.authority.root, SHOP, entries[0], "--disable-quic")
    assert page in browse(
        tmp_path / "udp", sites.authority.root, SHOP, entries[1], f"--origin-to-force-quic-on={SHOP}:443"
    )


def test_paths_compression_and_plain_http(sites):
    entry = sites.entries()[0]
    served = {path: sites.get(entry, SHOP, path).body.split()[0] for path in ("/v2", "/v2/a", "/v22")}
    packed = sites.get(entry, SHOP, "/long", {"Accept-Encoding": "gzip"})
    forged = sites.get(entry, SHOP, "/", {"X-Forwarded-For": "192.0.2.1"})
    plain = http.client.HTTPConnection(entry, timeout=10)
    plain.request("GET", "/a?b", headers={"Host": SHOP})
    moved = plain.getresponse()

    assert served == {"/v2": b"shop_api", "/v2/a": b"shop_api", "/v22": b"shop_web"}
    assert gzip.decompress(packed.body).startswith(b"many words")
    assert forged.client.encode() in forged.body
    assert (moved.status, moved.headers["Location"]) == (308, f"https://{SHOP}/a?b")
    plain.close()


def test_a_short_name_stays_in_its_stack(sites):
    entry = sites.entries()[0]
    internal = trust_internal(sites)

    assert {sites.get(entry, SHOP, "/api").body.split()[0] for _ in range(20)} == {b"shop_api"}
    assert {ask(connect(entry, BLOG, internal), BLOG, "/api").body.split()[0] for _ in range(20)} == {b"blog_api"}


def test_the_site_of_the_managers_needs_their_token(sites):
    name = "managers.bootstrap.invalid"
    unverified = ssl._create_unverified_context()
    line = http.client.HTTPConnection(name)
    line.sock = connect(sites.entries()[0], name, unverified)

    line.request("GET", "/certs/copy.json", headers={"Authorization": "Bearer BOOTSTRAP_TOKEN"})

    with pytest.raises(ConnectionError):
        line.getresponse()


def test_a_websocket_survives_a_new_site(sites):
    entries = sites.entries()
    proxies = sites.tasks(PROXY)
    with open_websocket(entries[0], SHOP, sites.trust, "/v2/socket") as secure:
        sites.sites["www.example.test"] = {"redirect": SHOP}
        sites.up()

        secure.sendall(b"still there")
        assert secure.recv(99) == b"still there"
    assert {sites.get(one, "www.example.test", "/a").headers["Location"] for one in entries} == {f"https://{SHOP}/a"}
    assert sites.tasks(PROXY) == proxies


def test_certificates_survive_the_loss_of_their_node(sites):
    sites.await_copy()
    ((task, node),) = sites.tasks(CERTS).items()
    before = sites.face.healthy()["https"]
    serial = sites.get(sites.entries()[0], SHOP).serial
    issued = sites.authority.issued()

    sites.face.run("local", "wipe", str(sites.face.file), node)
    eventually("another task", lambda: sites.tasks(CERTS).keys() - {task})  # the empty machine has the same hostname
    sites.face.healthy(300)
    sites.authority.point([SHOP, "www.example.test"], sites.entries())

    assert {sites.get(one, SHOP).serial for one in sites.entries()} == {serial}
    assert sites.authority.issued() == issued
    assert sites.face.healthy()["https"]["root_certificate"] == before["root_certificate"]
    assert sites.face.plan()["changes"] == []


def test_status_names_sites_with_problems(sites):
    for name, text in zip(("own.pem", "own.key"), self_signed("*.own.test", -300, 5), strict=True):
        (sites.folder / name).write_text(text)
    sites.sites["*.own.test"] = {"service": "shop_web:8080", "certificate": "own.pem", "key": "own.key"}
    sites.sites["lost.example.test"] = "shop_web:8080"

    notes = messages(sites.up(), "notes")

    assert "lost.example.test: HTTP 400 urn:ietf:params:acme:error:" in notes["certificate_failed"]
    assert "*.own.test expires at" in notes["certificate_expiring"]
    own = ssl.create_default_context(cafile=sites.folder / "own.pem")
    assert ask(connect(sites.entries()[0], "a.own.test", own), "a.own.test").status == 200

    sites.sites[BLOG] = {"service": "blog_web:81", "tls": "internal"}
    sites.write()
    sites.face.up("--no-wait")
    down = eventually("site_down", lambda: messages(sites.face.status(), "problems").get("site_down"))
    assert down == f"site {BLOG}: service blog_web does not answer HTTP on port 81"


def test_the_users_caddyfile_is_added_and_an_invalid_one_changes_nothing(sites):
    own = f"# mine\n{{\n  grace_period 30s\n}}\n({SHOP}) {{\n  header X-Mine yes\n}}\nwww.example.test {{\n  respond mine\n}}\n"
    (sites.folder / "Caddyfile").write_text(own)
    sites.more["config"] = "Caddyfile"
    sites.up()
    (sites.folder / "Caddyfile").write_text(own.replace("respond", "unknown"))

    error = sites.face.json("up", "--yes", code=1)["error"]

    assert "unrecognized directive: unknown" in error["what"]
    for entry in sites.entries():
        assert sites.get(entry, SHOP).headers["X-Mine"] == "yes"
        assert sites.get(entry, "www.example.test").body == b"mine"


def test_the_entry_nodes_stay_listed_for_dns_while_no_manager_responds(sites):
    """The services run on the manager, so the proxies show with a redirect that they still serve."""
    sites.sites["www.example.test"] = {"redirect": SHOP}
    sites.up()
    entries = sites.entries()
    sites.face.run("local", "pause", str(sites.face.file), "sites-managers-a-1")
    try:
        status = sites.face.status()
        targets = [sites.get(entry, "www.example.test").headers["Location"] for entry in entries]
    finally:
        sites.face.run("local", "resume", str(sites.face.file), "sites-managers-a-1")
    sites.face.healthy()

    assert (status["healthy"], sorted(status["https"]["addresses"])) == (False, sorted(entries))
    assert targets == [f"https://{SHOP}/"] * 3


def test_a_stack_and_then_the_block_can_be_removed(sites):
    del sites.sites[BLOG]
    sites.stacks.remove("blog")
    sites.write()
    assert messages(sites.face.plan(), "notes")["sites_removed"] == f"these sites are no longer served: {BLOG}"
    sites.up()
    assert sites.get(sites.entries()[0], SHOP).status == 200
    # An engine lists its own part of a removed network until its last container there has ended.
    eventually("the network is removed", lambda: "blog" not in sites.docker("network", "ls"), 40)

    sites.sites.clear()
    sites.stacks.clear()
    sites.write()
    assert "all certificates and the ACME account are deleted" in sites.face.run("plan", str(sites.face.file)).stdout

    assert sites.up()["https"] is None
    assert "https" not in "".join(sites.docker(kind, "ls") for kind in ("service", "secret", "config"))
    eventually("its network is removed", lambda: "https" not in sites.docker("network", "ls"), 40)
