"""A registry that runs on a host and makes up its images: `REPOSITORY:N-MIB` is busybox and N's own layer of that size.

`python3 registry.py FOLDER` needs FOLDER/base.tar. It listens on port 5000, and with a login on 5001. The repository `multi`
has two platforms. A file FOLDER/gone-N deletes version N, and FOLDER/limited-N answers 429 for it.
FOLDER/pulls gets a line for each download of a version's layer.
"""

import base64
import hashlib
import http.server
import json
import os
import random
import sys
import tarfile
import threading
from pathlib import Path

MIB = 1 << 20
LOGIN = b"robot:canary-registry-login"
OCI = "application/vnd.oci.image"
ARCHITECTURES = ("arm64", "amd64") if os.uname().machine == "aarch64" else ("amd64", "arm64")
folder = Path(sys.argv[-1])
known = {}  # by digest: its version, its media type, its size, and a function that yields its bytes
tags = {}


def add(version, kind, chunks):
    digest = hashlib.sha256()
    size = 0
    for chunk in chunks():
        digest.update(chunk)
        size += len(chunk)
    known[f"sha256:{digest.hexdigest()}"] = version, f"{OCI}.{kind}", size, chunks
    return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digest.hexdigest()}", "size": size}


def add_json(version, kind, **document):
    head = {} if kind == "config" else {"schemaVersion": 2, "mediaType": f"{OCI}.{kind}.v1+json"}
    return add(version, f"{kind}.v1+json", lambda: [json.dumps({**head, **document}).encode()])


def make_layer(version, mebibytes):
    file = tarfile.TarInfo("payload")
    file.size = mebibytes * MIB
    yield file.tobuf()
    yield from [random.Random(version).randbytes(MIB)] * mebibytes
    yield bytes(1024)


def make_image(repository, tag):
    version, size = tag.split("-")
    base = add("", "layer.v1.tar", lambda: [(folder / "base.tar").read_bytes()])
    layers = [base, add(version, "layer.v1.tar", lambda: make_layer(version, int(size)))]
    files = {"type": "layers", "diff_ids": [layer["digest"] for layer in layers]}
    manifests = []
    for platform in ({"os": "linux", "architecture": name} for name in ARCHITECTURES):
        config = add_json(version, "config", **platform, rootfs=files, config={})
        manifests.append({**add_json(version, "manifest", config=config, layers=layers), "platform": platform})
    return (add_json(version, "index", manifests=manifests) if repository == "multi" else manifests[0])["digest"]


class Registry(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    default_request_version = "HTTP/1.1"  # containerd falls back to HTTP only if its TLS greeting gets a status line

    def do_GET(self):
        _, _, repository, *rest = self.path.split("?")[0].split("/")
        has_login = self.headers.get("Authorization") == f"Basic {base64.b64encode(LOGIN).decode()}"
        if self.server.server_port == 5001 and not has_login:
            return self.refuse(401, "UNAUTHORIZED")
        if not rest:
            return self.reply(200, {}, 0, [])
        if ":" not in rest[1] and (repository, rest[1]) not in tags:
            tags[repository, rest[1]] = make_image(repository, rest[1])
        digest = tags.get((repository, rest[1]), rest[1])
        if digest not in known or (folder / f"gone-{known[digest][0]}").exists():
            return self.refuse(404, "MANIFEST_UNKNOWN")
        version, kind, size, chunks = known[digest]
        if (folder / f"limited-{version}").exists():
            return self.refuse(429, "TOOMANYREQUESTS")
        if version and "layer" in kind and self.command == "GET":
            with (folder / "pulls").open("a") as pulls:
                print(version, file=pulls)
        return self.reply(200, {"Content-Type": kind, "Docker-Content-Digest": digest}, size, chunks())

    do_HEAD = do_GET  # noqa: N815

    def refuse(self, status, code):
        body = json.dumps({"errors": [{"code": code, "message": code.lower().replace("_", " ")}]}).encode()
        headers = {"Content-Type": "application/json", "WWW-Authenticate": 'Basic realm="registry"'}
        self.reply(status, headers, len(body), [body])

    def reply(self, status, headers, size, chunks):
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(size)}.items():
            self.send_header(name, value)
        self.end_headers()
        for chunk in chunks if self.command == "GET" else ():
            self.wfile.write(chunk)


if __name__ == "__main__":
    threading.Thread(target=http.server.ThreadingHTTPServer(("", 5001), Registry).serve_forever).start()
    http.server.ThreadingHTTPServer(("", 5000), Registry).serve_forever()
