"""The steps for a bad release, typed as the page on emergencies has them, for the shop of the page on releases."""

import re
import ssl

import pytest

from tests.e2e.face import Face
from tests.e2e.https import rig
from tests.e2e.manual import list_marked, quick_start, typed
from tests.e2e.ssh.bare import ROOT, Bare, Login
from tests.e2e.ssh.laptop import import_image, prepare_laptop
from tests.e2e.ssh.test_release_page import PYTHON, prepare_user
from tests.lab.live import output_of

pytestmark = [pytest.mark.lab, pytest.mark.slow, pytest.mark.timeout(900)]

BAD_RELEASE = """\
sed -i 's/} has {/} lacks {/' app.py
echo "ALTER TABLE items ADD price DEFAULT 3;" >migrations/2.sql
echo SHOP_NAME=Wrong >.env.production
git add . && git commit --quiet -m Mistake
bootstrap up shop.yml --yes
git clone --quiet . ../clone
"""
CORRECTION = """\
echo 'SHOP_NAME="The corner shop"' >.env.production
bootstrap up shop.yml --yes
"""


def test_one_command_undoes_a_bad_release_from_a_fresh_clone_without_a_failed_request(tmp_path):
    repository, first, *_ = quick_start("releases")
    # The kernel of these hosts may lack IP_VS.
    repository = repository.replace("    deploy:\n", "    deploy:\n      endpoint_mode: dnsrr\n")
    (command,) = list_marked("emergencies", "sh", "test: rollback")
    assert len(command.splitlines()) == 1
    (tmp_path / "shop").mkdir()
    hosts = Bare("emergency-page", tmp_path, {"one": Login("ops"), "laptop": ROOT})
    try:
        server, laptop = hosts.by_name.values()
        user = prepare_user(tmp_path / "home", hosts)
        author = {**prepare_laptop(tmp_path, laptop), **user}
        on_call = {**user, "BOOTSTRAP_FILE": "shop.yml", "DOCKER_HOST": f"unix://{tmp_path}/no-engine"}
        output_of(laptop, PYTHON)
        import_image(server, rig.build_image(tmp_path), rig.IMAGE)
        first = re.sub(r"pools:\n(  .*\n)+", "", first).replace("192.0.2.11", server.address)
        visit = first.splitlines()[-1]
        typed(f"cd {tmp_path}/shop\n{repository}{first}{BAD_RELEASE}", author)
        assert typed(visit, user) == "Wrong lacks tea\n"
        assert not list((tmp_path / "clone").glob(".env*"))

        steps = f"cd {tmp_path}/clone\n{command.strip()} --yes"
        with rig.traffic(server.address, "shop.test", ssl._create_unverified_context()) as visits:
            printed = typed(steps, on_call)
            again = typed(steps, on_call)
        print(printed)  # noqa: T201 - shown if the test fails
        assert len(visits) > 50
        assert {visit.outcome for visit in visits} == {200}
        assert typed(visit, user) == "The corner shop has tea\n"
        assert "services with data change: shop_web" in printed
        assert "migration shop_migrate" not in printed
        assert "no changes" in again

        (release,) = Face(tmp_path / "clone/shop.yml", env=on_call).status()["releases"]
        good = typed(f"git -C {tmp_path}/clone rev-parse HEAD~", user).strip()
        assert (release["commit"], release["state"]) == (good, "restored")
        refusal = typed(f"cd {tmp_path}/shop\ngit revert --no-edit HEAD\n! bootstrap up shop.yml --yes", author)
        assert "has withdrawn: environment SHOP_NAME of shop_web" in refusal
        typed(f"cd {tmp_path}/shop\n{CORRECTION}", author)
        assert typed(visit, user) == "The corner shop has tea\n"
    finally:
        hosts.down()
