"""The images of the year, made of Debian's packages, as the files of a registry."""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
import platform
import re
import subprocess
import tarfile
import tempfile
from pathlib import Path

from tests.e2e.https import rig

MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
RELEASE_BYTES = 32 << 20  # of each release's own layer, unpacked
USERS = {
    "etc/passwd": "root:x:0:0::/:/bin/sh\npostgres:x:70:70::/:/bin/sh\n",
    "etc/group": "root:x:0:\npostgres:x:70:\n",
}
DATA = "var/lib/postgresql/data"
# The answer names the row only after PostgreSQL has committed it.
WRITE_ROW = """\
#!/bin/sh
row=${QUERY_STRING%%[!0-9]*}
if PGCONNECT_TIMEOUT=3 /pg/psql -h db -U postgres -qc "insert into rows values ($row)" >&2; then
  printf 'Content-Type: text/plain\\r\\n\\r\\nstored %s' "$row"
else
  printf 'Status: 503 Service Unavailable\\r\\n\\r\\n'
fi
"""
START_DATABASE = """\
#!/bin/sh
set -e
if [ ! -e "$PGDATA/ready" ]; then
  rm -rf "${PGDATA:?}"/*
  /pg/initdb --no-locale --no-sync -A trust
  echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
  echo 'create table rows (id bigint primary key)' | /pg/postgres --single postgres
  sync && touch "$PGDATA/ready" && sync
fi
exec /pg/postgres -h '*' -k /tmp -c shared_buffers=16MB -c jit=off
"""


class Images:
    """A folder with `blobs/DIGEST`, and with `tags/NAME:TAG`, which has the digest of a manifest."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        for name in ("blobs", "tags"):
            (folder / name).mkdir(parents=True, exist_ok=True)

    def build(self) -> None:
        """Build the images that stay the same all year, unless they exist."""
        if (self.folder / "tags/shop:0").exists():
            return
        with tempfile.TemporaryDirectory() as name:
            work = Path(name)
            self._tag("caddy:2.11", [self._add_layer(rig.build_image(work).read_bytes())])
            shell, root = self._add_layer(_pack_shell(work / "caddy.tar")), _unpack_packages(work)
            self._tag("rsyslog:8", [shell, self._add_layer(_pack_rsyslog(root))])
            base = [shell, self._add_layer(_pack_postgres(root))]
        self._tag("postgres:1", base, User="postgres", StopSignal="SIGINT", Cmd=["/start"])
        (self.folder / "base.json").write_text(json.dumps(base))
        self.release(0)

    def release(self, number: int) -> None:
        """Add the image `shop:NUMBER`. Its own layer consists of zeros, which are cheap to send."""
        layer = _pack({}, {"www/release": str(number), "www/cgi-bin/row": WRITE_ROW, "assets": "\0" * RELEASE_BYTES})
        self._tag(f"shop:{number}", [*json.loads((self.folder / "base.json").read_text()), self._add_layer(layer)])

    def find(self, path: str) -> Path | None:
        """The file for a path of the registry's API."""
        match = re.fullmatch(r"/v2/(\w+)/(?:manifests|blobs)/([\w.:]+)", path)
        if not match:
            return None
        tag = self.folder / "tags" / f"{match[1]}:{match[2]}"
        blob = self.folder / "blobs" / (tag.read_text() if tag.exists() else match[2])
        return blob if blob.is_file() else None

    def _add_blob(self, content: bytes, kind: str) -> dict:
        (self.folder / "blobs" / _digest(content)).write_bytes(content)
        return {"mediaType": kind, "size": len(content), "digest": _digest(content)}

    def _add_layer(self, tar: bytes) -> tuple[dict, str]:
        packed = gzip.compress(tar, 1, mtime=0)
        return self._add_blob(packed, "application/vnd.docker.image.rootfs.diff.tar.gzip"), _digest(tar)

    def _tag(self, name: str, layers: list, **settings) -> None:
        config = {
            "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()], "os": "linux",
            "config": {"Env": ["PATH=/bin:/usr/sbin", f"PGDATA=/{DATA}"], **settings},
            "rootfs": {"type": "layers", "diff_ids": [unpacked for _, unpacked in layers]},
        }  # fmt: skip
        described = self._add_blob(json.dumps(config).encode(), "application/vnd.docker.container.image.v1+json")
        manifest = {
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": described,
            "layers": [one for one, _ in layers],
        }
        (self.folder / "tags" / name).write_text(self._add_blob(json.dumps(manifest).encode(), MANIFEST)["digest"])


def _digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def _output(*argv, **options) -> str:
    return subprocess.run(argv, check=True, capture_output=True, text=True, timeout=600, **options).stdout


def _unpack_packages(work: Path) -> Path:
    """Unpack the servers, and the libraries for them that this machine lacks. Nothing is installed."""
    version = re.findall(r"postgresql-(\d+)", _output("apt-cache", "depends", "postgresql"))[0]
    wanted = [f"postgresql-{version}", f"postgresql-client-{version}", "rsyslog", "rsyslog-openssl"]
    simulated = _output("apt-get", "--simulate", "--no-install-recommends", "install", *wanted)
    _output("apt-get", "download", "-q", *wanted, *re.findall(r"^Inst (lib\S+)", simulated, re.MULTILINE), cwd=work)
    for package in work.glob("*.deb"):
        _output("dpkg-deb", "-x", package, work / "packages")
    return work / "packages"


def _with_libraries(root: Path, programs: list[Path]) -> dict[str, Path]:
    """These files and their libraries, by their paths in an image."""
    folders = ":".join(str(folder) for folder in (*root.glob("usr/lib/*-linux-*"), *root.glob("lib/*-linux-*")))
    linked = _output("ldd", *programs, env={**os.environ, "LD_LIBRARY_PATH": folders})
    files = [*programs, *map(Path, re.findall(r"(/\S+) \(0x", linked))]
    return {str(file).removeprefix(str(root)).lstrip("/"): file for file in files}


def _pack_shell(caddy: Path) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(caddy) as source, tarfile.open(fileobj=packed, mode="w") as tar:
        for member in source:
            if member.name != "bin/caddy":
                tar.addfile(member, source.extractfile(member) if member.isfile() else None)
    return packed.getvalue()


def _pack_rsyslog(root: Path) -> bytes:
    modules = [*root.glob("usr/lib/*/rsyslog/lm*.so"), *root.glob("usr/lib/*/rsyslog/imtcp.so")]
    threads = next(Path("/usr/lib").glob("*/libgcc_s.so.1"))  # loaded when a thread ends
    return _pack(_with_libraries(root, [root / "usr/sbin/rsyslogd", *modules, threads]), USERS)


def _pack_postgres(root: Path) -> bytes:
    (home,) = root.glob("usr/lib/postgresql/*")
    names = ("bin/postgres", "bin/initdb", "bin/psql", "lib/dict_snowball.so", "lib/plpgsql.so")
    files = _with_libraries(root, [home / name for name in names])
    files["usr/share/postgresql"] = root / "usr/share/postgresql"
    link, data, temporary, zones = map(tarfile.TarInfo, ("pg", DATA, "tmp", "usr/share/zoneinfo"))
    link.type, link.linkname = tarfile.SYMTYPE, str((home / "bin").relative_to(root))
    data.type = temporary.type = zones.type = tarfile.DIRTYPE
    data.uid, data.mode, temporary.mode, zones.mode = 70, 0o700, 0o1777, 0o755
    return _pack(files, {**USERS, "start": START_DATABASE}, link, data, temporary, zones)


def _pack(files: dict[str, Path], texts: dict[str, str], *entries: tarfile.TarInfo) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", dereference=True) as tar:
        for name, file in files.items():
            tar.add(file, name)
        for name, text in texts.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(text), 0o755
            tar.addfile(entry, io.BytesIO(text.encode()))
        for entry in entries:
            tar.addfile(entry)
    return packed.getvalue()
