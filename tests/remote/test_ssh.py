"""Commands over ssh, against a real sshd on the loopback interface."""

from __future__ import annotations

import getpass
import io
import os
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import fabric
import paramiko
import pytest

from bootstrap.errors import BootstrapError
from bootstrap.model.secret import Secret
from bootstrap.providers.ssh.provider import run_shell
from bootstrap.remote import client
from bootstrap.remote.background import in_background
from bootstrap.remote.connections import Connections
from bootstrap.remote.runner import ConnectionLost, Result, Stoppable, Terminal
from bootstrap.remote.session import Session
from bootstrap.remote.shell import ARGUMENTS_END, SCRIPT
from bootstrap.remote.ssh import RunningScript, SshRunner, SudoPasswordError
from bootstrap.remote.target import SshTarget
from tests.remote.sshd import Sshd, make_key

pytestmark = pytest.mark.lab
SUDO = """\
#!/bin/sh
[ "$1 $2 $3" = "-n -H --" ] || exit 9
shift 3
%s
"""


@pytest.fixture
def start(tmp_path: Path) -> Iterator[Callable[[str], Sshd]]:
    """Start servers, which end with the test."""
    with ExitStack() as stack:
        yield lambda name: stack.enter_context(Sshd(tmp_path / name))


@pytest.fixture
def server(start: Callable[[str], Sshd]) -> Sshd:
    """A server."""
    return start("server")


def runner(
    target: SshTarget, connections: Connections | None = None, *, sudo: bool = False, password: str | None = None
) -> SshRunner:
    """Return a runner for the server."""
    secret = Secret(password) if password else None
    return SshRunner(connections or Connections(), lambda: target, sudo=sudo, password=secret)


def refused(target: SshTarget) -> BootstrapError:
    """Return the error of a command."""
    with pytest.raises(BootstrapError) as caught:
        runner(target).run(["true"])
    assert str(target) in str(caught.value)
    assert caught.value.fix
    return caught.value


def ends(pid: Path) -> bool:
    """Return whether the process ends whose ID is in the file."""
    for _ in range(200):
        if pid.exists() and pid.read_text().strip() and not Path(f"/proc/{pid.read_text().strip()}").exists():
            return True
        time.sleep(0.05)
    return False


def test_a_command_returns_its_code_and_output(server: Sshd) -> None:
    """Arguments are passed unchanged."""
    script = 'printf "%s\\n" "$1"; echo ill >&2; exit 7'

    result = runner(server.ssh_target()).run(["sh", "-c", script, "sh", "it's $HOME; `id` \\ *"])

    assert result == Result(7, "it's $HOME; `id` \\ *\n", "ill\n")


def test_large_input_and_output_at_the_same_time(server: Sshd, start: Callable[[str], Sshd]) -> None:
    """Three megabytes each way, directly and through a jump host."""
    text = "0123456789abcde\n" * 200_000 + "\n\n"
    gate = start("gate")

    for target in (server.ssh_target(), server.ssh_target(jump=gate.ssh_target())):
        result = runner(target).run(["tee", "/dev/stderr"], stdin=text)
        assert (result.code, result.stdout == text, result.stderr == text) == (0, True, True)
    assert (gate.logins(), server.logins()) == (1, 2)


def test_unread_input_does_not_block(server: Sshd) -> None:
    assert runner(server.ssh_target()).run(["true"], stdin="x" * 5_000_000, timeout=100).code == 0


def test_a_command_with_incomplete_input_does_not_start(tmp_path: Path) -> None:
    words = shlex.join(["text", "9", "tee", str(tmp_path / "file")]).encode()
    for said, there in ((words[:-1], False), (words + ARGUMENTS_END, True)):
        with subprocess.Popen(["sh", "-c", SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL) as process:
            assert process.stdin is not None
            process.stdin.write(b"%d\n%s" % (len(words + ARGUMENTS_END), said))
            process.stdin.flush()
            if there:
                process.wait(30)

        assert (tmp_path / "file").exists() is there


def test_a_time_limit_for_idle_shells_does_not_end_a_command() -> None:
    """Hardened hosts export TMOUT, which also limits `read` in bash."""
    argv = ["bash", "-c", SCRIPT, "sh", "", "60", "sh", "-c", "sleep 0.5; echo done"]
    with subprocess.Popen(
        argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env={**os.environ, "TMOUT": "0.1"}
    ) as process:
        assert process.stdout is not None
        assert process.stdout.read() == b"\2done\n"
        assert process.wait(60) == 0


def test_commands_find_programs_in_usr_local() -> None:
    """The `secure_path` of sudo can lack it. An engine there would seem to be missing."""
    argv = ["/bin/sh", "-c", SCRIPT, "sh", "", "60", "/bin/sh", "-c", "echo $PATH"]
    path = {"PATH": "/sbin:/bin:/usr/sbin:/usr/bin"}
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=path) as process:
        assert process.stdout is not None
        assert b":/usr/local/bin:" in process.stdout.read()


def test_all_commands_share_one_connection_per_machine(server: Sshd, start: Callable[[str], Sshd]) -> None:
    connections = Connections()
    gate = start("gate")
    targets = [server.ssh_target(jump=gate.ssh_target()), gate.ssh_target()] * 4
    codes: list[int] = []

    def run(target: SshTarget) -> None:
        codes.append(runner(target, connections).run(["true"]).code)

    threads = [threading.Thread(target=run, args=(target,)) for target in targets]
    for one in threads:
        one.start()
    for one in threads:
        one.join()

    assert codes == [0] * 8
    assert (gate.logins(), server.logins()) == (1, 1)


def test_fabric_runs_only_the_commands_without_input(server: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    """Input is in no command line."""
    commands = list[str]()
    run = fabric.Remote.run
    monkeypatch.setattr(fabric.Remote, "run", lambda self, line, **how: commands.append(line) or run(self, line, **how))
    look = "cat >/dev/null; cat /proc/$$/cmdline /proc/$PPID/cmdline /proc/$(ps -o ppid= $PPID | xargs)/cmdline"

    assert runner(server.ssh_target()).run(["echo", "plain"]).stdout == "plain\n"
    command_lines = runner(server.ssh_target()).run(["sh", "-c", look], stdin="sesame").stdout

    assert [command.endswith(" echo plain") for command in commands] == [True]
    assert "unset TMOUT" in command_lines
    assert "sesame" not in command_lines


def test_large_output_without_input_is_unchanged(server: Sshd) -> None:
    """Reads end in the middle of characters. The time must not grow with the square of the size."""
    script = "import sys; sys.stdout.buffer.write('€\\r\\n'.encode() * 12_000_000); sys.stderr.buffer.write(b'\\xff')"

    result = runner(server.ssh_target()).run([sys.executable, "-c", script], timeout=60)

    assert (result.code, result.stdout == "€\r\n" * 12_000_000, result.stderr) == (0, True, "\ufffd")


def test_our_own_stdin_is_not_read(server: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO("yes\n"))

    assert runner(server.ssh_target()).run(["cat"]) == Result(0)
    assert sys.stdin.read() == "yes\n"


@pytest.mark.parametrize("stdin", ["", "text"])
def test_ctrl_c_ends_the_command_at_once(server: Sshd, stdin: str) -> None:
    pid = server.folder / "pid"
    connections = Connections()

    def interrupt() -> None:
        if any(pid.exists() or time.sleep(0.05) for _ in range(1000)):
            time.sleep(0.5)
            signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

    threading.Thread(target=interrupt).start()
    with pytest.raises(KeyboardInterrupt):
        runner(server.ssh_target(), connections).run(
            ["sh", "-c", f"echo $$ >{pid}; exec sleep 600"], stdin=stdin, timeout=600
        )

    assert ends(pid)
    assert connections.alive(server.ssh_target())


def test_settings_for_fabric_are_ignored(server: Sshd, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".ssh").mkdir()
    (tmp_path / ".ssh" / "config").write_text("ProxyCommand false\n")
    for name in (".fabric.yml", "fabric.yml", ".invoke.yml", "invoke.yml"):
        (tmp_path / name).write_text("run: {dry: true}\n")
    monkeypatch.chdir(tmp_path)
    for name, value in {"HOME": str(tmp_path), "FABRIC_RUN_DRY": "1", "INVOKE_RUN_DRY": "1"}.items():
        monkeypatch.setenv(name, value)

    assert runner(server.ssh_target()).run(["echo", "here"]) == Result(0, "here\n")


@pytest.mark.parametrize("error", [KeyError, OSError], ids=["python-3.12", "python-3.13"])
def test_the_local_user_needs_no_name(server: Sshd, monkeypatch: pytest.MonkeyPatch, error: type[Exception]) -> None:
    """Containers run with users that are not in /etc/passwd."""

    def unknown() -> str:
        raise error

    monkeypatch.setattr(getpass, "getuser", unknown)

    assert runner(server.ssh_target(jump=server.ssh_target())).run(["echo", "here"]) == Result(0, "here\n")


def test_a_server_that_exchanges_no_keys_is_a_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client, "HANDSHAKE_TIMEOUT", 0.3)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        error = refused(SshTarget("ops", "127.0.0.1", silent.getsockname()[1], "", None))

    assert (error.code, error.what) == ("unreachable", "cannot connect over ssh: no answer within 0.3 s")


def test_parallel_commands_share_a_failed_attempt(server: Sshd) -> None:
    """Otherwise they would wait for a machine that does not respond one after another."""
    stranger = make_key(server.folder / "stranger") and server.ssh_target(key=server.folder / "stranger")
    connections = Connections()
    started = threading.Barrier(5)
    errors = list[str]()

    def connect() -> None:
        started.wait()
        with pytest.raises(BootstrapError) as caught:
            connections.connect(stranger)
        errors.append(caught.value.code)

    threads = [threading.Thread(target=connect) for _ in range(5)]
    for one in threads:
        one.start()
    for one in threads:
        one.join()

    assert errors == ["ssh_refused"] * 5
    assert server.log.count("Connection from") < 5  # on a busy machine, a thread can be too late


def test_a_lost_connection_is_replaced(server: Sshd) -> None:
    connections = Connections()
    runner(server.ssh_target(), connections).run(["true"])
    connections.connect(server.ssh_target()).fabric.transport.close()

    assert not connections.alive(server.ssh_target())
    assert runner(server.ssh_target(), connections).run(["true"]).code == 0
    assert server.logins() == 2


def test_a_lost_connection_says_whether_the_command_may_have_run(server: Sshd, tmp_path: Path, monkeypatch) -> None:
    connections = Connections()
    target = server.ssh_target()
    started = tmp_path / "started"
    argv = ["sh", "-c", 'touch "$0"; sleep 5', str(started)]
    command = in_background(lambda: runner(target, connections).run(argv), "test")
    assert any(started.exists() or time.sleep(0.05) for _ in range(600))  # type: ignore[func-returns-value]
    connections.connect(target).fabric.transport.close()
    error = command.exception(30)
    assert isinstance(error, ConnectionLost)
    assert error.may_have_run

    monkeypatch.setattr(connections.connect(target), "_wait_for_channel", Mock(side_effect=EOFError))
    with pytest.raises(ConnectionLost) as caught:
        runner(target, connections).run(["true"])
    assert not caught.value.may_have_run
    assert runner(target, connections).run(["true"]).code == 0


def test_a_jump_host_that_stopped_responding_is_connected_again(
    server: Sshd, start: Callable[[str], Sshd], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its connection can be lost without a sign, for example after a laptop has slept."""
    connections = Connections()
    gate = start("gate")
    target = server.ssh_target(jump=gate.ssh_target())
    first = connections.connect(gate.ssh_target())
    first.fabric.transport.channel_timeout = 0.2
    monkeypatch.setattr(client, "CONNECT_TIMEOUT", 0.2)
    monkeypatch.setattr(first.fabric.transport, "_send_user_message", lambda message: None)

    with pytest.raises(BootstrapError, match="Timeout"):
        runner(target, connections).run(["true"])

    assert not connections.alive(gate.ssh_target())
    assert runner(target, connections).run(["true"]).code == 0
    assert gate.logins() == 2


def test_a_jump_host_stays_connected_if_only_the_machine_behind_it_does_not_respond(
    server: Sshd, start: Callable[[str], Sshd]
) -> None:
    """Commands on other machines may use the same connection."""
    connections = Connections()
    gate = start("gate")
    connections.connect(gate.ssh_target()).fabric.transport.channel_timeout = 0.2
    with (
        socket.create_server(("127.0.0.1", 0), backlog=0) as full,
        socket.create_connection(full.getsockname()),  # the kernel ignores further connections
    ):
        silent = replace(server.ssh_target(jump=gate.ssh_target()), port=full.getsockname()[1])

        with pytest.raises(BootstrapError, match="Timeout"):
            runner(silent, connections).run(["true"])

        assert connections.alive(gate.ssh_target())


def test_a_wrong_host_key_is_refused_before_the_login(server: Sshd, start: Callable[[str], Sshd]) -> None:
    """Also of another type, and behind a jump host."""
    gate = start("gate")
    other = make_key(server.folder / "other")
    point = "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBOpDpEZGVowWRLZqPZ1eKR3qw+svd6mdaI406NJYmr81Yadb5F+NZgOJu9QWxXz6QGLa0rdZJpfN2qvb15brH8A="  # fmt: skip

    for target in (
        server.ssh_target(host_key=other),
        server.ssh_target(host_key=point),
        server.ssh_target(jump=gate.ssh_target(), host_key=other),
    ):
        assert refused(target).code == "host_key"
    assert "publickey" not in server.log
    assert gate.logins() == 1


def test_a_refused_login_is_an_error(server: Sshd) -> None:
    make_key(server.folder / "stranger")

    assert refused(server.ssh_target(key=server.folder / "stranger")).code == "ssh_refused"
    assert server.logins() == 0


def test_default_keys_are_used_without_a_setting(server: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = server.folder / "home" / ".ssh"
    folder.mkdir(parents=True)
    monkeypatch.setenv("HOME", str(folder.parent))
    assert refused(server.ssh_target(key=None)).code == "ssh_refused"
    (server.folder / "user").rename(folder / "id_ed25519")
    (folder / "config").write_text("Host *\n  Port 1\n  ProxyJump nowhere.invalid\n")

    assert runner(server.ssh_target(key=None)).run(["true"]).code == 0


def test_an_unreachable_machine_is_an_error(server: Sshd) -> None:
    nobody = SshTarget("ops", "127.0.0.1", 1, server.host_key, None)

    assert refused(nobody).code == "unreachable"
    behind = refused(SshTarget("ops", "127.0.0.1", 1, server.host_key, None, server.ssh_target()))
    assert behind.code == "unreachable"
    unknown = refused(SshTarget("ops", "nobody.invalid", 22, server.host_key, None))
    assert "cannot resolve the host name" in unknown.what
    assert "Connect failed" in behind.what


@pytest.mark.slow
def test_a_timeout_ends_the_command_on_the_machine(server: Sshd) -> None:
    """With its child processes; the connection stays open."""
    connections = Connections()
    pid = server.folder / "pid"
    script = f"sleep 600 & echo $! >{pid}; wait"

    with pytest.raises(BootstrapError) as caught:
        runner(server.ssh_target(), connections).run(["sh", "-c", script], timeout=10.0)

    assert (caught.value.code, "timed out after 10 s" in caught.value.what) == ("timeout", True)
    assert ends(pid)
    assert connections.alive(server.ssh_target())


def test_a_command_ends_even_if_timeout_does_not_pass_the_signal_on(server: Sshd) -> None:
    """That of coreutils 9.1 does not if it gets the signal before its fork has returned."""
    pid = server.folder / "pid"
    stoppable = runner(server.ssh_target())
    forgetful = f"#!{sys.executable}\nimport os, subprocess, sys\nos.setpgid(0, 0)\nsubprocess.run(sys.argv[4:])\n"
    (server.folder / "bin" / "timeout").write_text(forgetful)
    (server.folder / "bin" / "timeout").chmod(0o755)
    command = in_background(lambda: stoppable.run(["sh", "-c", f"echo $$ >{pid}; exec sleep 60"]), "test")
    while not (command.done() or (pid.exists() and pid.read_text())):
        time.sleep(0.02)

    stoppable.stop()

    assert ends(pid)


def test_another_thread_can_end_a_command(server: Sshd) -> None:
    """Even before it starts."""
    pid = server.folder / "pid"
    one = runner(server.ssh_target())
    assert isinstance(one, Stoppable)

    def stop() -> None:
        while not pid.exists():
            time.sleep(0.02)
        one.stop()

    threading.Thread(target=stop).start()
    for _ in range(2):
        with pytest.raises(BootstrapError) as caught:
            one.run(["sh", "-c", f"echo $$ >{pid}; exec sleep 600"])
        assert caught.value.code == "stopped"
    assert ends(pid)
    with pytest.raises(BootstrapError, match="was stopped"):
        one.run_early(["cat"], lambda: pytest.fail("the command has started"))


def test_long_arguments_are_not_in_the_log_of_sudo(server: Sshd) -> None:
    """They can be the settings of the engine, with the token of a log driver."""
    log = server.folder / "sudo.log"
    settings = "splunk-token " * 20
    (server.folder / "bin" / "sudo").write_text(SUDO % f'echo "$@" >>{log}; exec "$@"')
    (server.folder / "bin" / "sudo").chmod(0o755)

    assert runner(server.ssh_target(), sudo=True).run(["echo", "short"]) == Result(0, "short\n")
    assert runner(server.ssh_target(), sudo=True).run(["echo", settings]) == Result(0, f"{settings}\n")

    assert ("short" in log.read_text(), "splunk" in log.read_text()) == (True, False)


@pytest.mark.parametrize("stdin", ["", "text"])
def test_a_connection_that_is_lost_while_a_command_starts_ends_it(server: Sshd, monkeypatch, stdin: str) -> None:
    """paramiko misses the end of a channel between its check and its request, and then waits for ever."""
    released = threading.Event()

    def miss_the_end(channel: paramiko.Channel, _command: str) -> None:
        channel.get_transport().close()
        released.wait(60)

    monkeypatch.setattr(paramiko.Channel, "exec_command", miss_the_end)
    command = in_background(lambda: runner(server.ssh_target()).run(["true"], stdin=stdin), "test")
    try:
        assert isinstance(command.exception(30), BootstrapError)
    finally:
        released.set()


def test_other_users_become_root_with_sudo(server: Sshd) -> None:
    """Output of the login shell is not part of the result."""
    (server.folder / "bin" / "sudo").write_text(SUDO % 'echo "Welcome!"; exec env WHO="root $LC_ALL" "$@"')
    (server.folder / "bin" / "sudo").chmod(0o755)

    result = runner(server.ssh_target(), sudo=True).run(["sh", "-c", 'cat; echo "$WHO$LC_ALL"'], stdin="I am ")

    assert result == Result(0, "I am root C\n"), "sudo speaks English, and the command the system's language"


@pytest.mark.parametrize(
    "says",
    [
        "sudo: a password is required",
        "sudo: interactive authentication is required",  # sudo-rs
        '$([ "$LC_ALL" = C ] && echo "sudo: a password is required" || echo "sudo: es wird ein Passwort benötigt")',
    ],
)
def test_a_required_sudo_password_is_an_error(server: Sshd, says: str) -> None:
    """With each implementation of sudo, and in each language."""
    (server.folder / "bin" / "sudo").write_text(SUDO % f'echo "{says}" >&2; exit 1')
    (server.folder / "bin" / "sudo").chmod(0o755)

    with pytest.raises(SudoPasswordError, match="cannot become root: sudo: a password is required") as caught:
        runner(server.ssh_target(), sudo=True).run(["true"])

    assert caught.value.code == "not_root"


def test_the_reason_of_a_host_that_runs_no_commands_is_shown(server: Sshd) -> None:
    """As cloud images do, which print this and run no command. sshd does so too if the password has expired."""
    file = server.folder / "authorized_keys"
    key = file.read_text()
    for says, end, fix in (
        ("Please login as the user ubuntu rather than the user root.", "", "`ssh.user`"),
        ("Password change required but no TTY available.", " >&2", "change the password"),
    ):
        file.write_text(f'command="echo {says}{end}; exit 142" {key}')
        for call in (lambda one: one.run(["true"]), lambda one: one.hold("true")):
            with pytest.raises(BootstrapError, match=says) as caught:
                call(runner(server.ssh_target()))
            assert fix in caught.value.fix


# Like sudo, it asks on stderr, reads one line, and gives up after three attempts.
ASKS = """\
#!/bin/sh
[ "$1 $2 $3 $4" = "-k -S -H -p" ] || exit 9
echo "Welcome!"
for try in 1 2 3; do
  printf %s "$5" >&2
  IFS= read -r word || { echo "sudo: no password was provided" >&2; exit 1; }
  [ "$word" != "open sesame" ] || { shift 6; exec "$@"; }
  echo "Sorry, try again." >&2
done
exit 1
"""


@pytest.mark.parametrize("prompt", ["%s", "[sudo: %s] Password: \\n", "Password for jane@CORP.EXAMPLE: "])
def test_the_sudo_password_is_passed_on_stdin(server: Sshd, prompt: str) -> None:
    """With the prompts of sudo, sudo-rs and PAM modules."""
    (server.folder / "bin" / "sudo").write_text(ASKS.replace("printf %s", f"printf '{prompt}'"))
    (server.folder / "bin" / "sudo").chmod(0o755)
    look = 'cat; tr "\\0" " " </proc/$PPID/cmdline; printf "ill\\nNew password: " >&2'

    result = runner(server.ssh_target(), sudo=True, password="open sesame").run(["sh", "-c", look], stdin="It says: ")

    assert (result.code, result.stderr.removeprefix(prompt)) == (0, "ill\nNew password: ")
    assert result.stdout.startswith("It says: ")
    assert "sesame" not in result.stdout


@pytest.mark.parametrize("open_stream", [os.pipe, lambda: os.openpty()[::-1]], ids=["pipe", "terminal"])
def test_the_users_streams_reach_a_command_although_sudo_needs_a_password(
    server: Sshd, monkeypatch, capsysbinary, open_stream
) -> None:
    """The input is not text and does not end, and stdout is redirected."""
    (server.folder / "bin" / "sudo").write_text(ASKS)
    (server.folder / "bin" / "sudo").chmod(0o755)
    monkeypatch.setattr("bootstrap.providers.ssh.provider._has_free_sudo", lambda *_: False)
    fleet = SimpleNamespace(
        password="known", runner=lambda _: runner(server.ssh_target(), sudo=True, password="open sesame")
    )
    target = replace(server.ssh_target(), user="jane")
    argv = ["sh", "-c", "head -n 1; echo remark >&2; exit 7"]
    reading, writing = open_stream()
    with os.fdopen(reading) as stdin, os.fdopen(writing, "wb", buffering=0) as source:
        monkeypatch.setattr(sys, "stdin", stdin)
        source.write(b"\xff\0\n")

        running = in_background(lambda: run_shell(fleet, target, argv, Terminal.NONE), "shell")

        assert running.result(20) == 7
    assert tuple(capsysbinary.readouterr()) == (b"\xff\0\n", b"remark\n")


def test_a_wrong_password_is_tried_only_once(server: Sshd) -> None:
    (server.folder / "bin" / "sudo").write_text(ASKS)
    (server.folder / "bin" / "sudo").chmod(0o755)

    with pytest.raises(BootstrapError, match="cannot become root") as caught:
        runner(server.ssh_target(), sudo=True, password="guess").run(["cat"], stdin="secret text")

    assert caught.value.code == "not_root"
    assert "guess" not in str(caught.value)


@pytest.mark.parametrize("password", [None, "open sesame"])
def test_the_input_of_a_command_can_be_made_while_it_starts(server: Sshd, password: str | None) -> None:
    """With a password for sudo, the command starts afterwards."""
    (server.folder / "bin" / "sudo").write_text(ASKS)
    (server.folder / "bin" / "sudo").chmod(0o755)
    begun = server.folder / "begun"
    connections = Connections()
    one = runner(server.ssh_target(), connections, sudo=bool(password), password=password)

    def make() -> str:
        for _ in range(0 if password else 4000):
            if begun.exists():
                break
            time.sleep(0.05)
        assert begun.exists() != bool(password)
        return "late\n"

    for _ in range(2):  # the second time, it gets the spare channel
        result = one.run_early(["sh", "-c", 'touch "$1"; cat; exit 3', "sh", str(begun)], make)
        assert (result.code, result.stdout) == (3, "late\n")
        begun.unlink()


def test_a_command_ends_if_its_input_cannot_be_made(server: Sshd) -> None:
    begun = server.folder / "begun"
    ended = server.folder / "ended"

    def fail() -> str:
        assert any(begun.exists() or time.sleep(0.05) for _ in range(4000))  # type: ignore[func-returns-value]
        raise BootstrapError("no manager responds")

    with pytest.raises(BootstrapError, match="no manager responds"):
        runner(server.ssh_target()).run_early(
            ["sh", "-c", 'touch "$1"; cat; touch "$2"', "sh", str(begun), str(ended)], fail
        )
    assert any(ended.exists() or time.sleep(0.05) for _ in range(4000))  # type: ignore[func-returns-value]


def test_a_connection_that_is_lost_before_the_input_is_known_is_replaced(server: Sshd) -> None:
    connections = Connections()
    target = server.ssh_target()

    def make() -> str:
        connections.connect(target).close()
        return "late\n"

    assert runner(target, connections).run_early(["cat"], make).stdout == "late\n"


HOLD = """\
printf 'I am %s\\n\\004' "$1"
while read -r line; do [ "$line" = bad ] && printf ! || printf .; done
echo ended >"$2"
"""


@pytest.mark.parametrize("how", [{}, {"sudo": True, "password": "open sesame"}], ids=["root", "sudo"])
def test_a_script_that_keeps_running_answers_each_line(server: Sshd, how: dict[str, Any]) -> None:
    (server.folder / "bin" / "sudo").write_text(ASKS)
    (server.folder / "bin" / "sudo").chmod(0o755)
    ended = server.folder / "ended"
    connections = Connections()

    held = runner(server.ssh_target(), connections, **how).hold(HOLD, "here", str(ended))
    for line in ("", "bad", "good"):
        held.send(line)
    held.wait()

    assert (held.answer, held.take_refused(), held.take_refused()) == ("I am here\n", ["bad"], [])
    assert not held.ended
    held.close()
    assert held.ended
    again = runner(server.ssh_target(), connections, **how).hold(HOLD, "it's back", str(ended))
    assert again.answer == "I am it's back\n"
    again.close()
    assert any(ended.exists() or time.sleep(0.05) for _ in range(200))  # type: ignore[func-returns-value]


def test_a_script_that_fails_is_an_error(server: Sshd) -> None:
    with pytest.raises(BootstrapError, match="no space left"):
        runner(server.ssh_target()).hold("echo no space left >&2; exit 1")
    (server.folder / "bin" / "sudo").write_text(ASKS)
    (server.folder / "bin" / "sudo").chmod(0o755)
    with pytest.raises(BootstrapError, match="cannot become root"):
        runner(server.ssh_target(), sudo=True, password="guess").hold(HOLD)


def test_a_script_without_an_answer_is_a_timeout(server: Sshd) -> None:
    """Not a problem of sudo, even if the machine froze before sudo started the shell."""
    (server.folder / "bin" / "sudo").write_text("#!/bin/sh\nexec sleep 20\n")
    (server.folder / "bin" / "sudo").chmod(0o755)

    for sudo in (True, False):
        with pytest.raises(BootstrapError, match="timed out after") as caught:
            runner(server.ssh_target(), sudo=sudo).hold("exec sleep 20", timeout=0.5)
        assert caught.value.code == "timeout"


def test_a_connection_that_is_lost_while_a_channel_is_closed(server: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    """paramiko raises EOFError then. The result is the same, and no thread fails."""
    close = paramiko.Channel.close

    def broken(channel: paramiko.Channel) -> None:
        close(channel)
        if isinstance(threading.current_thread(), paramiko.Transport):  # an earlier test's, behind a jump host
            return
        raise EOFError

    monkeypatch.setattr(paramiko.Channel, "close", broken)

    assert runner(server.ssh_target()).run(["echo", "done"]).stdout == "done\n"
    with pytest.raises(BootstrapError, match="timed out after"):
        runner(server.ssh_target()).run(["sleep", "20"], timeout=0.5)
    with pytest.raises(BootstrapError, match="timed out after"):
        runner(server.ssh_target()).hold("exec sleep 20", timeout=0.5)


def test_a_connection_that_breaks_while_a_script_starts_is_an_error(
    server: Sshd, monkeypatch: pytest.MonkeyPatch
) -> None:
    def broken(*_: object) -> None:
        raise EOFError

    connections = Connections()
    connections.connect(server.ssh_target())
    monkeypatch.setattr(paramiko.Channel, "exec_command", broken)

    with pytest.raises(BootstrapError, match="the ssh connection was lost") as caught:
        runner(server.ssh_target(), connections).hold(HOLD)
    assert caught.value.code == "unreachable"


class SilentChannel:
    """A channel of a machine that stopped responding: it accepts data, and `recv` waits until the timeout."""

    def __init__(self) -> None:
        self.sent = list[bytes]()
        self.waits = threading.Event()
        self.timeout = 0.0

    def sendall(self, data: bytes) -> None:
        self.sent.append(data)

    def settimeout(self, timeout: float) -> None:
        self.timeout = timeout

    def recv_ready(self) -> bool:
        return False

    def recv(self, _: int) -> bytes:
        self.waits.set()
        time.sleep(self.timeout)
        raise TimeoutError


def test_a_machine_that_stops_responding_blocks_only_the_thread_that_waits() -> None:
    """The heartbeat waits for a minute. The end of the run sends `release` and waits only for a moment."""
    channel = SilentChannel()
    held = RunningScript(Session(None, channel, None), "")
    held.send("")

    def beat() -> None:
        with pytest.raises(TimeoutError):
            held.wait(3)

    thread = threading.Thread(target=beat)
    thread.start()
    assert channel.waits.wait(10)
    assert held.take_refused() == []
    held.send("release")
    with pytest.raises(TimeoutError):
        held.wait(0.01)

    assert thread.is_alive()
    assert channel.sent == [b"\n", b"release\n"]
    thread.join()


@pytest.mark.parametrize("most", [1, 2])
def test_commands_wait_for_a_session_if_sshd_allows_only_some(tmp_path: Path, most: int) -> None:
    """Hardening guides recommend small values of `MaxSessions`."""
    with Sshd(tmp_path / "server", f"MaxSessions {most}\n") as server, ThreadPoolExecutor(4) as threads:
        connections = Connections()
        held = (
            runner(server.ssh_target(), connections).hold(HOLD, "here", str(tmp_path / "ended")) if most > 1 else None
        )

        one = runner(server.ssh_target(), connections)
        codes = [threads.submit(one.run, ["sleep", "0.1"]) for _ in range(4)]

        assert [found.result().code for found in codes] == [0] * 4
        assert server.logins() == 1
        if held:
            held.send()
            held.wait()


def test_a_host_without_a_free_session_is_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The connection and what uses it stay open."""
    with Sshd(tmp_path / "server", "MaxSessions 1\n") as server:
        connections = Connections()
        held = runner(server.ssh_target(), connections).hold(HOLD, "here", str(tmp_path / "ended"))
        monkeypatch.setattr(client, "STEP_TIMEOUT", 0.5)

        with pytest.raises(BootstrapError, match="allows no more sessions") as caught:
            runner(server.ssh_target(), connections).run(["true"])

        assert "MaxSessions" in caught.value.fix
        held.send()
        held.wait()


def test_the_spare_channel_is_used_except_after_a_pause(server: Sshd, monkeypatch: pytest.MonkeyPatch) -> None:
    """After a laptop has slept, the connection can be lost without a sign. Only a new request shows this at once."""
    connections = Connections()
    transport = connections.connect(server.ssh_target()).fabric.transport
    threads = list[threading.Thread]()
    request = transport.open_session
    now = [time.time()]
    monkeypatch.setattr(
        transport, "open_session", lambda **how: threads.append(threading.current_thread()) or request(**how)
    )
    monkeypatch.setattr(client.time, "time", lambda: now[0])

    for pause, awaited_requests in ((0, 1), (1, 1), (3600, 2)):
        now[0] += pause
        assert runner(server.ssh_target(), connections).run(["true"]).code == 0
        assert threads.count(threading.current_thread()) == awaited_requests


def test_a_host_key_can_be_given_by_its_fingerprint(server: Sshd) -> None:
    said = subprocess.run(
        ["ssh-keygen", "-lf", str(server.folder / "host.pub")], capture_output=True, text=True, check=True
    )
    fingerprint = said.stdout.split()[1]
    connections = Connections()

    assert refused(server.ssh_target(host_key=f"{fingerprint[:-3]}abc")).code == "host_key"
    assert server.logins() == 0
    assert runner(server.ssh_target(host_key=fingerprint), connections).run(["true"]).code == 0
    assert connections.verified(server.ssh_target(host_key=fingerprint)).host_key == server.host_key


def test_an_unknown_host_key_is_refused_or_learned(server: Sshd) -> None:
    learnt: list[str] = []

    def learn(target: SshTarget, key: str) -> bool:
        learnt.append(key)
        return True

    pool = Connections(learn)

    assert "is not known" in refused(server.ssh_target(host_key="")).what
    assert runner(server.ssh_target(host_key=""), pool).run(["true"]).code == 0
    assert learnt == [server.host_key]
    with pytest.raises(BootstrapError, match="does not match the known one"):
        runner(server.ssh_target(host_key=make_key(server.folder / "other")), pool).run(["true"])


def test_open_connections_do_not_block_the_end_of_the_process(server: Sshd) -> None:
    """Nor does a command that another thread waits for. Nothing is printed then, or when a connection fails."""
    code = (
        "import sys; from tests.remote.test_ssh import *; target = eval(sys.argv[1], {**globals(), 'PosixPath': Path})\n"
        "kept = Connections(); print(runner(target, kept).run(['echo', 'well']).stdout, end='')\n"
        "refused(target.__class__('ops', '127.0.0.1', 1, target.host_key, None, target))\n"
        "begun = target.key.with_name('begun'); command = ['sh', '-c', f'touch {begun}; exec sleep 100']\n"
        "from bootstrap.remote.background import in_background\n"
        "in_background(lambda: runner(target, kept).run(command, timeout=100), 'command')\n"
        "while not begun.exists(): time.sleep(0.02)"
    )
    path = {"PYTHONPATH": str(Path(__file__).parents[2]), "PYTHONDONTWRITEBYTECODE": "1"}
    done = subprocess.run(
        [sys.executable, "-c", code, repr(server.ssh_target())], env={**os.environ, **path}, capture_output=True, text=True, timeout=50, check=True,
    )  # fmt: skip

    assert (done.stdout, done.stderr) == ("well\n", "")
