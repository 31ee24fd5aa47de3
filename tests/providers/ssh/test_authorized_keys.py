"""What `up` does on a host whose `os.authorized_keys` change."""

import json
from base64 import b64encode

import pytest

from benchmarks.ssh_scale import address, open_cluster, state
from bootstrap.cli.show.plan import text
from bootstrap.core.session import open_session
from bootstrap.errors import BootstrapError
from bootstrap.providers.ssh.scripts import PREPARE
from bootstrap.remote.runner import Result
from bootstrap.shared.protocol.authorized_keys import MARK
from bootstrap.userdata.settings import digest_setting
from tests.providers.ssh.answers import KEY, Answers
from tests.support.ssh_keys import write_key

ANN = f"{KEY} ann@laptop"
EARLIER = {"settings": json.dumps({"old": {"os.authorized_keys.S+DaRCyUKgk": digest_setting(ANN)}})}


class Worker:
    """A cluster with one worker, whose user `root` has an `authorized_keys`."""

    def __init__(self, folder):
        self.hosts = open_cluster(folder, 4).provider.fleet.runner.__self__
        self.file = folder / "scale.yml"
        self.inventory = self.file.read_text().replace("single_zone", "ssh: {user: root}\nsingle_zone")
        self.sent = []

    def open(self, lines, listed, recorded=None):
        identity = {"cluster": "scale", "uid": "u1", **({"settings": "{}"} if recorded is None else recorded)}
        content = b64encode("".join(f"{line}\n" for line in lines).encode()).decode()
        facts = state(3, progress="joined", applied="old", identity=json.dumps(identity))
        self.hosts.states[address(3)] = f"{facts}keys-0 root {content}\n"
        self.file.write_text(
            self.inventory.replace("web: {", f"web: {{os: {{authorized_keys: {json.dumps(listed)}}}, ")
        )
        session = open_session(self.file, say=lambda _: None)
        session.provider.fleet.runner = lambda target: Answers(self._answer, target)
        return session

    def _answer(self, target, argv, stdin):
        if "authorize-keys" in argv:
            self.sent.append(json.loads(stdin))
            return Result(0, '{"done": true}')
        if PREPARE in argv:
            raise BootstrapError("the script fails")
        return self.hosts.runner(target).run(argv)


@pytest.fixture
def worker(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("SSH_AUTH_SOCK", raising=False)
    (tmp_path / ".ssh").mkdir()
    return Worker(tmp_path)


@pytest.mark.parametrize(("line", "recorded", "unmarked"), [(ANN + MARK, None, []), (ANN, EARLIER, [ANN])])
def test_a_key_is_named_by_its_comment_and_removed_even_if_the_script_fails(worker, line, recorded, unmarked):
    plan = worker.open([line], [], recorded).plan_up()

    with pytest.raises(BootstrapError, match="the script fails"):
        next(change for change in plan.changes if change.resource.kind == "host").resource.create()

    assert [line.strip() for line in text(plan).splitlines() if "keys." in line] == [
        "os.authorized_keys.ann@laptop: removed"
    ]
    assert worker.sent == [{"listed": [], "unmarked": unmarked}]


def test_a_line_of_the_user_stays_and_is_named(worker):
    assert "authorized_keys" not in text(worker.open([ANN], []).plan_up())
    assert "ann@laptop can still log in as root" in text(worker.open([KEY, ANN + MARK], []).plan_up())


def test_the_key_of_the_present_login_is_only_removed_if_another_one_works(worker, tmp_path):
    own = write_key(tmp_path / ".ssh/id_ed25519")

    def refusals(lines, listed):
        return [error.code for error in worker.open(lines, listed).plan_up().refusals]

    assert refusals([own + MARK], [ANN]) == ["own_key"]
    assert refusals([f'command="false" {own}', own + MARK], []) == ["own_key"]
    assert refusals([f"#{own}", own + MARK], []) == ["own_key"]
    assert refusals([own, own + MARK], []) == []
    assert refusals([own + MARK, ANN + MARK], [f"{own} renamed"]) == []
    assert refusals([own + MARK], [write_key(tmp_path / ".ssh/id_ecdsa")]) == []


@pytest.mark.parametrize("recorded", [EARLIER, {}], ids=["recorded", "without a record"])
def test_the_migration_marks_the_keys_of_an_earlier_release(worker, recorded):
    worker.open([ANN, f"{KEY} the user's"], [ANN], recorded).provider.take_over_keys()

    assert worker.sent == [{"listed": [ANN], "unmarked": [ANN]}]
