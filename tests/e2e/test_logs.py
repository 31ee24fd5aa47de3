"""`logs` on `local`, with the server of inventories/logs.yml: the manual's page, and no line lost while things fail."""

import re

import pytest

from tests.e2e.face import Face, eventually
from tests.e2e.logs import COUNTER, HOOK, HOOKS, IMAGES, RSYSLOG, by_task, example
from tests.e2e.manual import inventory, quick_start, typed
from tests.support.pages import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.slow]

WRITER = (
    "docker service create -d --name {} --endpoint-mode dnsrr --constraint node.labels.bootstrap.pool==app busybox:1.37"
)


def test_the_page_shows_a_line_of_a_deleted_machine():
    block = "".join(quick_start("logs"))
    block = block.replace("10GiB}", f"10GiB, {RSYSLOG}}}").replace("provider: local", f"provider: local\n{HOOKS}")
    with inventory("notes.yml"), inventory("notes-stack.yml"), inventory(HOOK):
        (ROOT / HOOK).write_text(IMAGES)
        try:
            printed = typed(block, {}, local=True)
        finally:
            Face(ROOT / "notes.yml").run("down", str(ROOT / "notes.yml"), "--yes", "--purge", code=None)

    before, _, after = printed.partition("notes-app-1: replaced")
    (line,) = (one for one in before.splitlines() if "@notes-app-1 | hello from" in one)
    assert line in after.splitlines()


@pytest.fixture
def face(tmp_path):
    face = example(tmp_path, "e2e-logs")
    yield face
    face.run("down", str(face.file), "--yes", "--purge", code=None)


def edit(face, old, new):
    assert old in face.file.read_text()
    face.file.write_text(face.file.read_text().replace(old, new, 1))


def read(face, service="shop_count", *options):
    return face.json("logs", "--service", service, *options)["lines"]


def notes(face):
    return {one["code"]: one for one in face.status()["notes"]}


def test_every_line_is_there_once_after_moves_a_new_store_and_a_dead_leader(face):
    (face.file.parent / "count.yml").write_text(COUNTER)
    edit(face, "stacks:\n", "stacks:\n  shop: count.yml\n")
    edit(face, "managers: {count: 1}", "managers: {count: 3}")
    face.up()
    face.ssh(face.leader(), "docker", "service", "update", "--force", "--detach=false", "shop_count")
    assert face.output(face.leader(), "timeout", "20", "docker", "service", "logs", "-n1", "shop_count")
    face.insist("replace", "e2e-logs-store-1", "--yes")
    face.insist("replace", "e2e-logs-app-1", "--yes")
    dead = face.leader()
    face.run("local", "kill", str(face.file), dead)
    eventually("another leader", lambda: face.leader() != dead)
    face.output(face.leader(), "docker", "service", "rm", "shop_count")

    tasks = eventually("the last lines", lambda: all_ended(face))
    assert len(tasks) == 8  # two replicas: at first, after the update, on the additional machine, and on the new one
    assert {(one["stack"], one["node"]) for one in read(face)} == {
        ("shop", "e2e-logs-app-1"),
        ("shop", "e2e-logs-app-2"),
    }
    assert [one["message"] for one in read(face, "shop_count", "--grep", "^e", "--since", "1h")] == ["end"] * 8


def all_ended(face):
    tasks = by_task(read(face))
    assert [task for task, messages in tasks.items() if messages[-1] != "end"] == []
    return tasks


def test_it_is_turned_on_reports_a_store_that_hangs_and_is_turned_off(face):
    app = "e2e-logs-app-1"
    store = "e2e-logs-store-1"
    manager = "e2e-logs-managers-a-1"
    edit(face, "  keep: 30d", "  enabled: false\n  buffer: 1MiB")
    face.up()
    trace = r'printf "early\nTraceback (most recent call last):\n  File x\nError: \"\303\274\"\n" >&2; exec sleep 999'
    face.ssh(manager, *WRITER.format("trace").split(), "sh", "-c", trace)
    assert len(eventually("the lines on the node", lambda: read(face, "trace"))) == 4

    edit(face, "enabled: false", "enabled: true")
    assert "logs_begin" in {one["code"] for one in face.plan()["notes"]}
    face.up()
    lines = eventually("the lines of the new task", lambda: read(face, "trace"))
    assert [(one["stream"], one["message"]) for one in lines] == [
        ("stderr", "early"),
        ("stderr", 'Traceback (most recent call last):\n  File x\nError: "ü"'),
    ]
    assert face.plan()["changes"] == []
    anonymous = f"echo '9 <30>1 - x' | openssl s_client -quiet -connect {store}:6514 2>&1; true"
    assert "certificate required" in face.ssh(app, "sh", "-c", anonymous)

    face.run("local", "pause", str(face.file), store)
    face.ssh(manager, *WRITER.format("flood").split(), "perl", "-e", '$| = 1; print "$_\n" for 1 .. 50000; sleep 999')
    eventually("both notes", lambda: {"logs_waiting", "logs_dropped"} <= notes(face).keys())
    face.run("local", "resume", str(face.file), store)
    eventually("the last line", lambda: read(face, "flood", "--grep", "^50000$"))
    numbers = [int(one["message"]) for one in read(face, "flood")]
    dropped = notes(face)["logs_dropped"]["message"]
    assert numbers == sorted(set(numbers))
    assert numbers[-10_000:] == list(range(40_001, 50_001))
    assert 0 < 50_000 - len(numbers) <= int(dropped.split()[0])

    edit(face, "enabled: true", "enabled: false")
    face.healthy()
    face.up()
    left = "systemctl is-active bootstrap-logs; ls -d /var/lib/docker/bootstrap-logs; true"
    eventually("nothing is left", lambda: face.ssh(app, "sh", "-c", left) == "inactive\n")


# Both streams at once. The first 16 KiB of stdout end within a character.
LONG = r"""$| = 1; if (fork) { print "o" x 16383, "\303\274", "o" x 23000, "\n" } else { print STDERR "e" x 40000, "\n" } sleep 999"""
WHOLE = {"stdout": "o" * 16383 + "ü" + "o" * 23000, "stderr": "e" * 40000}
DESTROYED = {**WHOLE, "stdout": WHOLE["stdout"].replace("ü", "\ufffd")}  # by the driver json-file
STORE = "e2e-logs-store-1"
MANAGER = "e2e-logs-managers-a-1"


def create(face, name, options, program=LONG):
    common = f"docker service create -d --name {name} --endpoint-mode dnsrr --stop-grace-period 0s"
    words = f"{common} --constraint node.role==manager {options} busybox:1.37 perl -e".split()
    face.ssh(MANAGER, *words, program)


def check(face, name, expected, tasks=1):
    eventually(f"the lines of {name}", lambda: len(read(face, name)) >= len(expected) * tasks)
    assert sorted((one["stream"], one["message"]) for one in read(face, name)) == sorted([*expected.items()] * tasks)


@pytest.mark.prerelease
def test_long_lines_truncation_another_mount_and_changes_of_the_settings(face):
    edit(face, "  app: {count: 1}\n", "")
    edit(face, "managers: {count: 1}", "managers: {count: 1, availability: active}")
    edit(face, "  keep: 30d", "  keep: 2 weeks\n  enabled: false\n  buffer: 1.5 GiB")
    face.up()
    read_from_nodes(face)
    turn_on_with_another_mount(face)
    truncate(face)
    change_without_restart(face)
    use_the_driver_local_and_turn_off(face)


def read_from_nodes(face):
    create(face, "plain", "--replicas 2")
    create(face, "raw", "--log-driver local")
    create(face, "terminal", "--tty", 'print "t" x 40000, "\\n"; sleep 999')
    check(face, "plain", DESTROYED, 2)
    check(face, "raw", WHOLE)
    check(face, "terminal", {"stdout": "t" * 40000 + "\r"})
    face.ssh(MANAGER, "docker", "service", "rm", "raw", "terminal")


def turn_on_with_another_mount(face):
    face.ssh(MANAGER, "mount", "--rbind", "/var/lib/docker/containers", "/var/lib/docker/containers")
    edit(face, "enabled: false", "enabled: true")
    face.up()
    check(face, "plain", DESTROYED, 2)
    face.ssh(MANAGER, "test", "-d", "/var/lib/docker/containers/.bootstrap-logs")


def truncate(face):
    create(
        face, "count", "", '$| = 1; $SIG{USR1} = sub { print ++$n, "\\n" for 1 .. 900 }; print "0\\n"; sleep 1 while 1'
    )
    check(face, "count", {"stdout": "0"})
    task = face.ssh(MANAGER, "docker", "ps", "-q", "--no-trunc", "--filter", "name=count").strip()
    more = f"docker kill -s USR1 {task}"
    for total in (901, 1801):
        face.ssh(MANAGER, "sh", "-c", f"truncate -s 0 /var/lib/docker/containers/{task}/*-json.log; {more}")
        eventually("the lines after the truncation", lambda total=total: len(read(face, "count")) == total)


def change_without_restart(face):
    engines = "systemctl show -p MainPID docker; docker ps -q"
    before = [face.ssh(node, "sh", "-c", engines) for node in (MANAGER, STORE)]
    address = next(one["address"] for one in face.status()["nodes"] if one["hostname"] == STORE)
    edit(face, f"//{STORE}:", f"//{address}:")
    edit(face, "buffer: 1.5 GiB", "buffer: 1G\n  multiline: false")
    assert {one["disruption"] for one in face.plan()["changes"] if one["kind"] == "node"} == {"none"}
    face.up()
    assert face.plan()["changes"] == []
    assert [face.ssh(node, "sh", "-c", engines) for node in (MANAGER, STORE)] == before
    create(face, "trace", "", r'$| = 1; print "a\n b\n"; sleep 999')
    eventually("two messages", lambda: [one["message"] for one in read(face, "trace")] == ["a", " b"])
    face.ssh(MANAGER, "docker", "service", "rm", "count", "trace", "plain")


def use_the_driver_local_and_turn_off(face):
    edit(face, "provider: local", "provider: local\ndocker: {daemon: {log-driver: local}}")
    face.up()
    create(face, "whole", "")
    check(face, "whole", WHOLE)

    face.file.write_text(re.sub(r"(?m)^logs:\n(  .*\n)+", "", face.file.read_text()))
    face.up()
    assert [one["message"] for one in read(face, "count")] == [str(number) for number in range(1801)]
    check(face, "whole", WHOLE, 2)
