"""Connects a command or a login shell on an instance to this process's streams, through Systems Manager."""

from __future__ import annotations

import io
import json
import logging
import select
import shlex
import subprocess
import sys
from collections.abc import Sequence

from bootstrap.clouds.aws import POLICY_HINT
from bootstrap.errors import BootstrapError
from bootstrap.providers.aws.runner import SsmRunner
from bootstrap.remote.openssh import ignore_ctrl_c
from bootstrap.remote.runner import SUDO

AWS_FAILURES = (254, 255)  # exit codes of `aws` after a refused call; version 1 has only the second one
STDIN_TIMEOUT = 3.0  # seconds to wait for the first byte of the user's input
_log = logging.getLogger(SsmRunner.__module__)  # one name in the log for all of Run Command


def run_with_stdio(runner: SsmRunner, argv: Sequence[str], timeout: float) -> int:
    """Run `argv` with this process's stdin, print its output at the end, and return its exit code."""
    stdin = _read_stdin(runner.instance)
    code, stdout, stderr = runner.run_for_bytes(argv, stdin, timeout)
    for stream, data in ((sys.stdout, stdout), (sys.stderr, stderr)):
        stream.flush()
        stream.buffer.write(data)
        stream.buffer.flush()
    return code


def _read_stdin(where: str) -> str:
    """Return all of stdin, which Run Command needs in advance.

    A silent pipe counts as empty: some callers never close theirs.
    """
    try:
        if sys.stdin is None or sys.stdin.isatty():
            return ""
        readable, _, _ = select.select([sys.stdin], [], [], STDIN_TIMEOUT)
        if readable:
            return sys.stdin.buffer.read().decode()
    except UnicodeDecodeError as error:
        fix = "encode it with `base64`, and decode it in the command; or set `aws.access: ssh`"
        raise BootstrapError("stdin must be text with `access: ssm`", where=where, fix=fix) from error
    except io.UnsupportedOperation:  # --no-input has replaced it
        return ""
    _log.warning("stdin was silent for %g s, so the command runs without input", STDIN_TIMEOUT)
    return ""


def open_terminal(runner: SsmRunner, argv: Sequence[str]) -> int:
    """Open a login shell, or run `argv` as root, with AWS's session plugin. Returns the exit code of `aws`.

    The exit code of `argv` is not available. Raises BootstrapError if `aws` cannot start the session for `argv`.
    """
    command = ["aws", "ssm", "start-session", "--region", runner.aws.region, "--target", runner.instance]
    if argv:
        script = (
            f'{runner.encrypt_arguments(argv)}\nexec "$@"'  # read-only users see a session's parameters in CloudTrail
        )
        parameters = json.dumps({"command": [shlex.join([*SUDO, "sh", "-c", script])]})
        command += ["--document-name", "AWS-StartInteractiveCommand", "--parameters", parameters]
    if runner.aws.profile:
        command += ["--profile", runner.aws.profile]
    try:
        with ignore_ctrl_c():
            code = subprocess.run(command, check=False).returncode
    except FileNotFoundError as error:
        fix = "install the AWS command line with its Session Manager plugin, or add a command after `--`"
        raise BootstrapError("`aws` is not installed", where="this machine", fix=fix, code="tool_missing") from error
    if argv and code in AWS_FAILURES:
        fix = (
            f"if access was denied, {POLICY_HINT} now, which allows the document "
            "AWS-StartInteractiveCommand; a command after -- needs neither that nor the Session Manager plugin"
        )
        raise BootstrapError(
            "`aws ssm start-session` has failed", where=runner.instance, fix=fix, code="command_failed"
        )
    return code
