"""Ordinary schemas on real servers: each is backed up, tested, damaged and restored, also in a new cluster."""

import pytest

from tests.e2e.backups.shop import Shop
from tests.e2e.face import eventually

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SCHEMAS = {
    "pg": ("photos", "forum", "legacy", "metrics"),
    "maria": ("blog", "rental"),
    "my": ("rental",),
    "wp": ("blog",),
}
DAMAGE = {
    "pg": 'drop database "café";\n\\c photos\ndelete from assets;\n\\c metrics\ndrop table readings;',
    "maria": "drop view b_cheap; delete from wp_options",
    "my": "drop procedure discount; update film set rate = 0",
    "wp": "drop table wp_options",
}
IN_USE = {
    "pg": ("\\c metrics\ninsert into readings values ('2030-01-01', 1, 1); select count(*), current_setting('timescaledb.restoring') from readings", "1001|off"),
    "maria": ("insert into film (id, rate) values (3, 1); select sum(id) from b_cheap join film_log using (id)", "4"),
    "my": ("insert into film (id, rate) values (3, 1); select sum(id), @@log_bin_trust_function_creators from b_cheap join film_log using (id)", "4\t0"),
    "wp": ("select count(*) from drafts", "1"),
}  # fmt: skip


def test_all_objects_and_rows_come_back(outside, tmp_path):
    with Shop("bk-schemas", tmp_path, outside, SCHEMAS).existing() as shop:
        face, dumps = shop.face, {}
        for key, schemas in SCHEMAS.items():
            shop.fill(key, *schemas)
            dumps[key] = shop.dump(key)
            shop.back_up(f"{key}_db")
        eventually("the leader's trials", lambda: all(one["loaded"] for one in face.status()["backups"]), 400)

        for key, damage in DAMAGE.items():
            shop.sql(key, damage)
            assert shop.dump(key) != dumps[key]
            assert shop.restore(f"{key}_db")["locked_accounts"] == []
            assert shop.dump(key) == dumps[key]
        shop.await_no_leftovers()

        face.json("down", "--yes", "--purge")
        face.up("--restore")
        assert "".join(face.printed).count("created as locked ones: clerk@%") == 2
        for key, (query, answer) in IN_USE.items():
            assert shop.dump(key) == dumps[key]
            assert shop.sql(key, query) == answer
        for key in ("maria", "my"):
            shop.sql(key, "alter user clerk account unlock; revoke drop on orders.* from clerk")
            assert shop.restore(f"{key}_db", "--skip-test", "--no-save")["locked_accounts"] == []
            assert not {"ALL", "DROP,"} & set(shop.sql(key, "show grants for clerk").split())
