"""Read OpenSSH's settings for a host from `ssh -G HOST`, which also evaluates `Include` and `Match exec`.

The tokens and paths that it leaves unexpanded are expanded here. Start with `read_ssh_config`.
"""

from __future__ import annotations

import hashlib
import os
import pwd
import re
import shlex
import socket
import subprocess
import tempfile
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from bootstrap.errors import BootstrapError, UsageError
from bootstrap.remote.openssh import ConfigFiles, explain_missing_ssh, user_config
from bootstrap.remote.target import known_hosts_name

PLACEHOLDER_HOST = "any-host.invalid"  # replaced by the name of each host
PROGRAM_TIMEOUT = 30.0  # seconds for `ssh -G`, which may resolve names and run the programs of `Match exec`
ACCEPT_NEW_VALUES = {"accept-new", "no", "off", "false"}  # of StrictHostKeyChecking
DEFAULT_IDENTITY_FILES = {f"~/.ssh/id_{kind}" for kind in ("rsa", "ecdsa", "ed25519")}  # printed if no key is set
OPTIONS_WITH_TOKENS = ("identityfile", "certificatefile", "knownhostscommand")  # `ssh -G` prints them with their tokens
JUMP_TOKENS = "%hnpr"  # those that ProxyJump accepts
Options = Mapping[str, Sequence[str]]  # values by the option's name in lower case
DEFAULT_KNOWN_HOSTS: Options = {
    "userknownhostsfile": ["~/.ssh/known_hosts ~/.ssh/known_hosts2"],
    "globalknownhostsfile": ["/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2"],
}


@dataclass(frozen=True)
class HostConfig:
    """The settings that OpenSSH uses for one host."""

    user: str
    address: str
    port: int = 22
    alias: str = ""  # HostKeyAlias
    jump: str = ""  # ProxyJump
    proxy: str = ""  # ProxyCommand, ready to run
    keys: tuple[Path, ...] = ()  # IdentityFile; () for the default keys in ~/.ssh
    certificates: tuple[Path, ...] = ()  # CertificateFile
    only: bool = False  # IdentitiesOnly
    agent: str = ""  # IdentityAgent: a socket, "none", or "" for the default
    known_hosts: tuple[Path, ...] = ()
    known: str = ""  # known_hosts lines that KnownHostsCommand printed
    learns: bool = False  # the key of a new host is accepted and stored


class SshConfigReader:
    """Runs `ssh -G`, and only once for all hosts if the configuration has the same settings for each of them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._files: ConfigFiles | None = None
        self._printed: dict[tuple[tuple[str, ...], str], str] = {}

    @property
    def files(self) -> ConfigFiles:
        """What the configuration files contain. They are read once."""
        with self._lock:
            self._files = self._files or _read_files()
            return self._files

    def run(self, host: str, options: Sequence[str], otherwise: str) -> str:
        """Return the output of `ssh -G` for a host. See `run_ssh_g`."""
        files = self.files
        if files.selective or files.read_twice or host != host.lower():  # its settings may differ from those of others
            return run_ssh_g(host, options, otherwise)
        key = (tuple(options), otherwise)
        with self._lock:
            if key not in self._printed:
                self._printed[key] = run_ssh_g(PLACEHOLDER_HOST, options, otherwise)
        return self._printed[key].replace(PLACEHOLDER_HOST, host)


def _read_files() -> ConfigFiles:
    """Return what the configuration files contain.

    Only the flags of the result are of use, since its folder is deleted.
    """
    with tempfile.TemporaryDirectory(prefix="bootstrap-ssh-") as folder:
        files = ConfigFiles(Path(folder))
        files.wrapper()
        return files


def read_ssh_config(
    host: str, user: str = "", port: int = 0, *, otherwise: str = "", program: SshConfigReader | None = None
) -> HostConfig:
    """Return the settings that `ssh -l user -p port host` uses.

    `otherwise` is the login name if neither `user` nor the configuration sets one; "" is the local user's name.
    `program` is shared by the hosts of one run. Raises BootstrapError if the configuration cannot be read.
    """
    given = []  # the caller's values, as arguments of `ssh`
    overrides = {}  # and as options
    if user:
        given += ["-l", user]
        overrides["user"] = [user]
    if port:
        given += ["-p", str(port)]
        overrides["port"] = [str(port)]
    program = program or SshConfigReader()
    options: Options = {}
    if program.files.affects_connections:
        options = _parsed(program.run(host, given, otherwise))
    # These are the defaults of `ssh`, which does not run if no setting matters. The caller's values have priority.
    defaults: Options = {
        "user": [otherwise or login_name() or "root"],
        "hostname": [host],
        "port": ["22"],
        **DEFAULT_KNOWN_HOSTS,
    }
    return _host_config(host, {**defaults, **options, **overrides})


def _tokens_of_ssh(host: str, options: Options) -> dict[str, str]:
    """Return the values of `%C` and `%j`, if a path or command has them and `ssh` prints them.

    Only `ssh` knows them: since OpenSSH 9.6, `%j` is the last jump host, and is a part of the hash `%C`.
    """
    texts: list[str] = []
    for key in OPTIONS_WITH_TOKENS:
        texts += options.get(key, ())
    used = re.findall(r"%(.)", " ".join(texts))
    letters = [letter for letter in ("C", "j") if letter in used]
    if not letters:
        return {}
    # `ssh -G` prints ControlPath with its tokens expanded.
    path = "ControlPath=/" + "/".join(f"%{letter}" for letter in letters)
    printed = run_ssh_g(host, ["-l", options["user"][0], "-p", options["port"][0], "-o", path], "")
    values = _parsed(printed)["controlpath"][0].split("/")[1:]
    return {letter: value for letter, value in zip(letters, values, strict=False) if value != f"%{letter}"}


def run_ssh_g(host: str, options: Sequence[str], otherwise: str) -> str:
    """Return the output of `ssh -G` with these options.

    `otherwise` is the login name if nothing else sets one, or "".

    If `ssh` may make a second pass, this default is applied only in that pass, so that a `User` line of that pass wins.
    A result with the local user's name is then ambiguous: either the configuration sets that name, or there was no
    second pass. Another run, with the default in the first pass, tells these cases apart.
    """
    defaults = [f"User {otherwise}"] if otherwise else []
    with tempfile.TemporaryDirectory(prefix="bootstrap-ssh-") as folder:
        files = ConfigFiles(Path(folder))
        printed = _run(host, options, files.wrapper(*defaults, at_once=False))
        local_user_line = f"\nuser {login_name()}\n"
        if not files.read_twice or otherwise in {"", login_name()} or local_user_line not in printed:
            return printed
        # `ssh` did not read the files twice after all, or the configuration sets the local user's name explicitly.
        with_early_default = _run(host, options, files.wrapper(*defaults))
        if local_user_line in with_early_default:
            return printed
        return printed.replace(local_user_line, f"\nuser {otherwise}\n", 1)


def _run(host: str, options: Sequence[str], config: Path) -> str:
    if not login_name():
        what = "`ssh` must read its configuration, but does not run for a user who is not in /etc/passwd"
        raise BootstrapError(what, where="this machine", fix="add the user to /etc/passwd", code="tool_missing")
    command = ["ssh", "-G", "-T", "-F", str(config), *options, "--", host]
    try:
        done = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, timeout=PROGRAM_TIMEOUT, check=False
        )
    except FileNotFoundError as error:
        raise explain_missing_ssh() from error
    except subprocess.TimeoutExpired as error:
        raise _unusable(host, f"no answer within {PROGRAM_TIMEOUT:g} s") from error
    if done.returncode:
        errors = done.stderr.decode(errors="replace").strip().splitlines()
        raise _unusable(host, next((line for line in errors if "terminating" not in line), "no error message"))
    return done.stdout.decode("utf-8", "surrogateescape")


def _unusable(host: str, what: str) -> UsageError:
    fix = f"correct the file; `ssh -G {host}` shows the same error"
    if "loop" in what:
        fix = "set `ProxyJump none` for the jump hosts if their own names match the pattern"
    return UsageError(f"`ssh` cannot read its configuration: {what}", where=str(user_config()), fix=fix, code="E054")


def _parsed(printed: str) -> Options:
    options = dict[str, list[str]]()
    for line in printed.splitlines():
        key, _, value = line.partition(" ")
        options.setdefault(key, []).append(value)
    return options


def _host_config(host: str, options: Options) -> HostConfig:
    """Convert the options to a HostConfig, with tokens and paths expanded. This runs the KnownHostsCommand, if any."""

    def first(key: str) -> str:
        """Return the option's first value; "" if it is missing or `none`."""
        value = options.get(key, ["none"])[0]
        return "" if value.lower() == "none" else value

    user = options["user"][0]
    address = options["hostname"][0]
    port = int(options["port"][0])
    tokens = {**ssh_tokens(host, user, address, port), **_tokens_of_ssh(host, options)}
    alias = expand_tokens(first("hostkeyalias"), tokens)
    tokens = {**tokens, "k": alias or host, "H": alias or known_hosts_name(address, port), "I": "HOSTNAME"}
    known = []
    for key in DEFAULT_KNOWN_HOSTS:
        known += split_paths(options[key])
    agent = options.get("identityagent", [""])[0]
    keys = options.get("identityfile", ())
    return HostConfig(
        user,
        address,
        port,
        alias=alias,
        jump=expand_tokens(first("proxyjump"), {letter: tokens[letter] for letter in JUMP_TOKENS}),
        proxy=expand_tokens(first("proxycommand"), tokens),
        keys=() if set(keys) >= DEFAULT_IDENTITY_FILES else tuple(expand_paths(keys, tokens)),
        certificates=tuple(expand_paths(options.get("certificatefile", ()), tokens)),
        only=first("identitiesonly") in {"yes", "true"},
        agent=str(move_home(Path(agent))) if "/" in agent else agent,
        known_hosts=tuple(known),
        known=_run_known_hosts_command(first("knownhostscommand"), tokens),
        learns=first("stricthostkeychecking") in ACCEPT_NEW_VALUES,
    )


def _run_known_hosts_command(command: str, tokens: Mapping[str, str]) -> str:
    """Run a KnownHostsCommand, without a shell as `ssh` does, and return its output; "" if it fails."""
    if not command:
        return ""
    try:
        words = [expand_tokens(word, tokens) for word in shlex.split(command)]
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, timeout=PROGRAM_TIMEOUT, check=True)
    except (OSError, ValueError, subprocess.SubprocessError):
        return ""
    return done.stdout.decode(errors="replace")


def split_paths(lines: Sequence[str]) -> list[Path]:
    """Return the paths of lines without quotes; each path begins with `/` or `~`."""
    words = []
    for line in lines:
        words += re.split(r" (?=[/~])", line)
    return [move_home(Path(word).expanduser()) for word in words if word != "none"]


def move_home(path: Path) -> Path:
    """Return the path under $HOME if it is under the home directory from /etc/passwd, which `ssh` uses instead."""
    try:
        return Path.home() / path.relative_to(pwd.getpwuid(os.getuid()).pw_dir)
    except (KeyError, ValueError):
        return path


def expand_paths(values: Sequence[str], tokens: Mapping[str, str]) -> list[Path]:
    """Return the paths with their tokens and `${VARIABLES}` expanded."""
    paths = []
    for value in values:
        if value.lower() == "none":
            continue
        text = expand_tokens(value, tokens)
        text = re.sub(r"\$\{(\w+)\}", lambda match: os.environ.get(match[1], match[0]), text)
        paths.append(Path(text).expanduser())
    return paths


def expand_tokens(text: str, tokens: Mapping[str, str]) -> str:
    """Replace the `%` tokens of ssh_config(5)."""
    return re.sub(r"%(.)", lambda match: tokens.get(match[1], match[0]), text)


def ssh_tokens(host: str, user: str, address: str, port: int) -> Mapping[str, str]:
    """Return the value of each token by its letter. `%C` is that of OpenSSH before 9.6."""
    here = socket.gethostname()
    digest = hashlib.sha1(f"{here}{address}{port}{user}".encode(), usedforsecurity=False).hexdigest()
    return {
        "%": "%",
        "C": digest,
        "d": str(Path.home()),
        "h": address,
        "i": str(os.getuid()),
        "k": host,
        "L": here.partition(".")[0],
        "l": here,
        "n": host,
        "p": str(port),
        "r": user,
        "u": login_name(),
    }


def login_name() -> str:
    """Return the local login name; "" for a user without one, which occurs in containers."""
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return ""
