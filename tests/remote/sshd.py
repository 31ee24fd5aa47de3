"""An sshd on the loopback interface. It runs without root, as the user who runs the tests."""

from __future__ import annotations

import os
import pwd
import subprocess
import time
from contextlib import closing
from pathlib import Path
from socket import socket

from bootstrap.remote.target import SshTarget

SSHD = "/usr/sbin/sshd"  # sshd must be started with its absolute path
PRIVILEGES = Path("/run/sshd")  # an empty directory that sshd needs as root; with systemd, its unit creates it
# Without HOME, bash would run the user's own .bashrc for each command, which can take seconds.
CONFIG = """\
ListenAddress 127.0.0.1
ListenAddress ::1
Port {port}
HostKey {folder}/host
PidFile none
AuthorizedKeysFile {folder}/authorized_keys
PasswordAuthentication no
StrictModes no
UsePAM no
LogLevel VERBOSE
SetEnv HOME={folder} PATH={folder}/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin
"""


def make_key(path: Path, kind: str = "ed25519") -> str:
    """Create a key pair and return the public key as `TYPE BASE64`."""
    subprocess.run(["ssh-keygen", "-q", "-t", kind, "-N", "", "-f", str(path)], check=True)
    return " ".join(path.with_suffix(".pub").read_text().split()[:2])


class Sshd:
    """A server. `folder` has its key `host`, its log, and `authorized_keys` with the key `user`."""

    def __init__(self, folder: Path, more: str = "") -> None:
        self.folder = folder
        self.more = more  # additional configuration lines
        self.port = 0
        (folder / "bin").mkdir(parents=True)
        self.host_key = make_key(folder / "host")
        (folder / "authorized_keys").write_text(make_key(folder / "user"))
        (folder / "log").touch()
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Sshd:
        if os.geteuid() == 0:
            PRIVILEGES.mkdir(exist_ok=True)
        with closing(socket()) as free:
            free.bind(("127.0.0.1", 0))
            self.port = free.getsockname()[1]
        config = self.folder / "config"
        config.write_text(CONFIG.format(port=self.port, folder=self.folder) + self.more)
        argv = [SSHD, "-D", "-f", str(config), "-E", str(self.folder / "log")]
        self._process = subprocess.Popen(argv, stdin=subprocess.DEVNULL)
        self._wait()
        return self

    def __exit__(self, *_: object) -> None:
        if self._process is not None:
            self._process.terminate()
            self._process.wait()

    @property
    def log(self) -> str:
        """Return the log."""
        return (self.folder / "log").read_text()

    def logins(self) -> int:
        """Return the number of connections with a successful login."""
        return self.log.count("Accepted publickey")

    def ssh_target(self, jump: SshTarget | None = None, **other: object) -> SshTarget:
        """Return how to reach the server; `other` replaces fields."""
        known = {"host_key": self.host_key, "key": self.folder / "user", **other}
        return SshTarget(pwd.getpwuid(os.geteuid()).pw_name, "127.0.0.1", self.port, jump=jump, **known)  # type: ignore[arg-type]

    def _wait(self) -> None:
        for _ in range(1200):
            if "Server listening on 127.0.0.1" in self.log:  # it may listen on ::1 first
                return
            time.sleep(0.05)
        self.__exit__()
        raise RuntimeError(self.log)
