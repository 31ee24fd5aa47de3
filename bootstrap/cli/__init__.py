"""The command line. Importing this package loads almost nothing; each command is loaded when it runs."""

from __future__ import annotations

import atexit
import gc
import os
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NoReturn

INTERRUPTED = 130  # repeated here, because bootstrap.errors may not be imported yet


def main(argv: Sequence[str] | None = None) -> NoReturn:
    """Run `bootstrap` with `argv` (default: the arguments of the process) and end the process with its exit code."""
    _open_closed_streams()
    gc.set_threshold(100_000)  # imports create many objects that stay, so collections only take time
    # Otherwise Python collects all of them when the process ends, which takes a tenth of a second.
    atexit.register(gc.freeze)
    try:
        # The import is inside `try`, so that Ctrl-C during it prints no traceback.
        from bootstrap.cli.root import execute  # noqa: PLC0415

        code = execute(sys.argv[1:] if argv is None else list(argv))
    except KeyboardInterrupt:
        code = INTERRUPTED
    sys.exit(code)


def _open_closed_streams() -> None:
    """Replace stdin, stdout and stderr that the caller has closed. Otherwise other files would get their numbers."""
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, Path(os.devnull).open(mode, encoding="utf-8"))  # noqa: SIM115 - open until the process ends
