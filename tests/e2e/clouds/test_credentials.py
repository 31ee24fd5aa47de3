"""A site whose every answer needs the pool's credentials, under traffic, through a roll and the loss of a machine."""

import json
import ssl
import time

import pytest

from tests.e2e import moves
from tests.e2e.clouds import sdks
from tests.e2e.clouds.simulated import ready
from tests.e2e.clouds.test_identity import LIFETIME, NAME, AwsAccount, GcpAccount
from tests.e2e.face import eventually
from tests.e2e.https import rig

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.prerelease, pytest.mark.timeout(3000)]

OTHERS = """\
hooks: {{pre_join: [image.sh]}}
pools:
  edge: {{count: 1, public: true}}
  app: {{count: 2, identity: '{identity}'}}
"""
SITE = """\
stacks: {shop: shop.yml}
https: {pool: edge, tls: internal, sites: {shop.test: "shop_web:8080"}}
"""
ASK_TOKEN = r"PUT /latest/api/token HTTP/1.0\r\nX-aws-ec2-metadata-token-ttl-seconds: 21600\r\n\r\n"
# By cloud: a command that prints the header for the metadata service, and the path of the credentials.
REQUESTS = {
    "aws": (
        f"echo X-aws-ec2-metadata-token $( (printf '{ASK_TOKEN}'; sleep 2) | nc {sdks.METADATA} 80 | tail -n 1)",
        f"/latest/meta-data/iam/security-credentials/{NAME}",
    ),
    "gcp": ("echo Metadata-Flavor Google", "/computeMetadata/v1/instance/service-accounts/{identity}/token"),
}  # fmt: skip
# The task is healthy whatever the metadata service answers, so a machine without credentials fails requests.
SERVE = """\
cat >/Caddyfile <<END
:8080 {{
  respond /health 200
  @other not path /health
  rewrite @other {path}
  reverse_proxy @other {address} {{
    header_up $({header})
    header_up Host {address}
    header_up -X-Forwarded-*
  }}
}}
END
exec caddy run --config /Caddyfile --adapter caddyfile
"""


def write_stack(cloud, identity):
    header, path = REQUESTS[cloud.provider]
    script = SERVE.format(header=header, path=path.format(identity=identity), address=sdks.METADATA)
    moves.write_stack(cloud.folder)
    web = json.loads((cloud.folder / "shop.yml").read_text())["services"]["web"]
    web["command"] = ["sh", "-c", script.replace("$", "$$")]
    web["healthcheck"]["test"][-1] += "/health"
    (cloud.folder / "shop.yml").write_text(json.dumps({"services": {"web": web}}))


def list_checks(face):
    return [check["result"] for check in face.json("doctor", code=None)["checks"] if check["id"] == "identity"]


def test_no_request_lacks_credentials(cloud, tmp_path):
    account = (AwsAccount if cloud.provider == "aws" else GcpAccount)(cloud.lab)
    cloud.lab.ask("POST", "lab/lifetimes", {account.identity: LIFETIME})
    (cloud.folder / "image.sh").write_text(rig.AWAIT_IMAGE)
    face = cloud.face(managers=f"1, identity: '{account.identity}'", others=OTHERS.format(identity=account.identity))
    with rig.importing(cloud.lab.cluster, rig.build_image(tmp_path)):
        for node in face.up()["nodes"]:
            sdks.require_simulated_metadata(cloud.host(node["hostname"]))
        account.trust(face.json("iam")["trust"][account.identity])
        eventually("all three nodes have credentials", lambda: set(list_checks(face)) == {"ok"}, 300)
        write_stack(cloud, account.identity)
        face.file.write_text(face.file.read_text() + SITE)
        status = face.up()
        trust = ssl.create_default_context(cadata=status["https"]["root_certificate"])
        entry = [ready(status, "edge")[0]["address"]]

        cloud.publish_images(days=1)
        with moves.traffic(lambda: entry, trust) as results:
            rolls = [face.json("roll", "--new-image", "--pool", pool, "--yes") for pool in ("app", "managers")]
        assert ([len(roll["replaced"]) for roll in rolls], set(results)) == ([2, 1], {200}), results

        lost = ready(face.status(), "app")[0]
        cloud.terminate(lost["hostname"])
        face.gone(lost)
        face.healthy(600)
        with moves.traffic(lambda: entry, trust) as results:
            time.sleep(LIFETIME / 3)  # includes a renewal
        assert set(results) == {200}, results
        assert set(list_checks(face)) == {"ok"}
        face.run("down", str(face.file), "--yes")
