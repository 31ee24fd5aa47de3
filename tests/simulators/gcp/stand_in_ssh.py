"""The SSH server of a machine that does not exist. It starts no process: a function answers each command."""

from __future__ import annotations

import io
import logging
import shlex
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

import paramiko

from bootstrap.remote.runner import Result
from bootstrap.remote.shell import ARGUMENTS_END, OUTPUT_START
from tests.support.ssh_keys import create_key_pair

logging.getLogger("paramiko").addHandler(logging.NullHandler())  # it logs each client that disconnects


class StandInSsh(ThreadingTCPServer):
    """Listens on loopback. `logins` returns lines `USER:KEY` as in Google's metadata; `run` gets a command and its input."""

    daemon_threads = True

    def __init__(self, logins: Callable[[], Sequence[str]], run: Callable[[Sequence[str], str], Result]) -> None:
        super().__init__(("127.0.0.1", 0), _Connection)
        self.logins = logins
        self.run = run
        private, self.host_key = create_key_pair()
        self.private_key = paramiko.Ed25519Key.from_private_key(io.StringIO(private))
        threading.Thread(target=self.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.server_address[1]}"

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class _Connection(BaseRequestHandler, paramiko.ServerInterface):
    server: StandInSsh

    def handle(self) -> None:
        with paramiko.Transport(self.request) as transport, suppress(paramiko.SSHException, OSError, EOFError):
            transport.add_server_key(self.server.private_key)
            transport.start_server(server=self)
            transport.join()

    def get_allowed_auths(self, username):
        return "publickey"

    def check_auth_publickey(self, username, key):
        login = f"{username}:{key.get_name()} {key.get_base64()}"
        is_known = any(line.startswith(login) for line in self.server.logins())
        return paramiko.AUTH_SUCCESSFUL if is_known else paramiko.AUTH_FAILED

    def check_channel_request(self, kind, chanid):
        return paramiko.OPEN_SUCCEEDED if kind == "session" else paramiko.OPEN_FAILED_ADMINISTRATIVELY_PROHIBITED

    def check_channel_exec_request(self, channel, command):
        threading.Thread(target=self._execute, args=(channel, command.decode()), daemon=True).start()
        return True

    def _execute(self, channel: paramiko.Channel, command: str) -> None:
        """The client closes the channel. Closing it here could overtake the answer to its request."""
        argv, stdin = _read_command(channel, command)
        try:
            result = self.server.run(argv, stdin)
        except KeyError:  # the machine has ended
            channel.get_transport().close()
            return
        with suppress(OSError, EOFError):
            channel.sendall(OUTPUT_START + result.stdout.encode())
            channel.sendall_stderr(result.stderr.encode())
            channel.send_exit_status(result.code)
            channel.shutdown_write()


def _read_command(channel: paramiko.Channel, command: str) -> tuple[list[str], str]:
    """The command and its input, as SCRIPT of bootstrap/remote/shell.py reads them."""
    words = shlex.split(command)
    arguments = words[words.index("$SSH_CONNECTION") + 1 :]
    with channel.makefile("rb") as stream:
        if not arguments:
            size = int(stream.readline())
            arguments = shlex.split(stream.read(size).removesuffix(ARGUMENTS_END).decode())
        stdin, limit, *argv = arguments
        if not limit:
            stdin = stream.read().decode()
    return argv, stdin
