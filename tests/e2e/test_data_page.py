"""The page about data, typed as it is written: a database keeps its rows although its machine is deleted."""

import pytest

from bootstrap.lab import paths
from tests.e2e.face import Face
from tests.e2e.manual import inventory, quick_start, typed
from tests.support.pages import ROOT

pytestmark = [pytest.mark.lab, pytest.mark.slow]

HOOK = "shop-image.sh"
# No registry is reachable, so the database's host makes the image from Debian's package of the same version.
IMAGE = """\
#!/bin/sh
set -eu
bin=/usr/lib/postgresql/17/bin lib=/usr/lib/postgresql/17/lib data=/var/lib/postgresql/data
install -d -o postgres -m 700 $data
set -- /bin/sh $bin/postgres $bin/initdb $bin/psql $bin/pg_isready
libraries=$(ldd "$@" | grep -o '/[^ :]*lib[^ :]*[.]so[^ :]*' | sort -u)
start="[ -e $data/PG_VERSION ] || initdb --no-locale --no-sync; exec postgres"
tar --hard-dereference -chf - "$@" $libraries $lib/dict_snowball.so $lib/plpgsql.so /usr/share/postgresql /usr/share/zoneinfo /etc/passwd $data /var/run/postgresql |
  docker import -c "ENV PATH=$bin:/bin PGDATA=$data" -c 'USER postgres' -c 'STOPSIGNAL INT' -c "CMD $start" - postgres:17
"""
SETTINGS = f"os: {{packages: [postgresql-17]}}, hooks: {{pre_join: [{HOOK}]}}"


def test_a_database_keeps_its_rows():
    (block,) = quick_start("data")
    with inventory("shop.yml"), inventory("shop-stack.yml"), inventory(HOOK):
        (ROOT / HOOK).write_text(IMAGE)
        try:
            printed = typed(block.replace("10GiB}", f"10GiB, {SETTINGS}}}"), {}, local=True)
            assert not paths.disks_dir("shop").exists()
        finally:
            Face(ROOT / "shop.yml").run("down", str(ROOT / "shop.yml"), "--yes", "--purge", code=None)

    assert printed.partition("shop-db-1: replaced")[2].partition("------")[2].split()[:4] == [
        "tea",
        "milk",
        "(2",
        "rows)",
    ]
