"""The request for each chat service: its limits, and that text from the cluster stays text."""

import json
import re
from urllib.parse import parse_qs, urlsplit

import pytest

from bootstrap.agent.alerts.formats import Letter, build_request, choose_format

HOSTILE = "<!channel> <@U1> <http://x|y> @everyone ``````\n# {{DATE(2017-02-14T06:08:39Z)}} \x1b[2J"


def letter(*messages, fix="bootstrap up prod.yml", omitted=0):
    problems = [
        {"code": "x", "node": f"w{n}", "message": text, "fix": fix.format(n)} for n, text in enumerate(messages)
    ]
    message = {"at": 0.0, "problems": problems, "omitted": omitted, "resolved": [], "events": [], "delivered": []}
    return Letter("prod", "prod.yml", message)


def body(name, what):
    return json.loads(build_request(f"{name}+https://chat.test/x", what).body)


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("https://hooks.slack.com/services/T0/B0/x", "slack"),
        ("https://hooks.slack-gov.com/services/T0/B0/x", "slack"),
        ("https://hooks.slack.com.example.org/services/x", "json"),
        ("https://canary.discord.com/api/v10/webhooks/1/x?thread_id=2", "discord"),
        ("https://a.b.environment.api.powerplatform.com:443/powerautomate/automations/direct/x?sig=a+b", "teams"),
        ("https://prod-1.westus.logic.azure.com:443/workflows/x", "teams"),
        ("https://:tk_1@ntfy.sh/prod-alerts", "ntfy"),
        (f"https://example.org/chat/hooks/{'a1' * 13}/", "mattermost"),
        ("https://example.org/hooks/deploy", "json"),
        ("json+https://ntfy.sh/prod", "json"),
    ],
)
def test_the_url_selects_the_format(url, name):
    assert choose_format(url) == (name, url.removeprefix("json+"))


def test_a_fix_is_shown_once_and_omitted_problems_are_counted():
    assert letter("off", "off", omitted=3).text(1000).splitlines() == [
        "w0: off", "  fix: bootstrap up prod.yml", "w1: off", "and 3 more; `bootstrap status prod.yml` shows all problems",
    ]  # fmt: skip


@pytest.mark.parametrize("text", ["x" * 999, "\U0001f4a5" * 999, "short"])
def test_long_messages_keep_within_the_limits(text):
    long = letter(*[text] * 20, fix="{} " + text, omitted=500)

    assert len(body("slack", long)["blocks"][0]["text"]["text"]) <= 3000
    assert len(body("discord", long)["content"].encode("utf-16-le")) <= 2 * 2000
    assert len(body("mattermost", long)["text"]) <= 4000
    assert len(build_request("teams+https://chat.test", long).body) < 20_000
    sent = build_request("https://ntfy.sh/x", long).body
    assert len(sent) < 4096
    assert re.fullmatch(r"w0: .*\nand 5\d\d more; .*", sent.decode(), re.DOTALL)


def test_slack_gets_text_from_the_cluster_only_as_plain_text():
    document = body("slack", letter(HOSTILE))

    assert document["text"] == "prod: action needed (00:00 UTC)"
    assert [block["text"]["type"] for block in document["blocks"]] == ["plain_text"]


def test_mattermost_gets_code_without_the_markup_that_it_replaces_there():
    _, empty, *lines = body("mattermost", letter(HOSTILE))["text"].split("\n")

    assert (empty, [line[:4] for line in lines]) == ("", ["    "] * 2)
    assert "<" not in lines[0]


def test_discord_gets_one_block_of_code_and_may_mention_no_one():
    request = build_request("https://discord.com/api/webhooks/1/x/slack?thread_id=2", letter(HOSTILE))
    document = json.loads(request.body)

    assert request.url == "https://discord.com/api/webhooks/1/x?thread_id=2&wait=true"
    assert (document["content"].count("```"), document["allowed_mentions"]) == (2, {"parse": []})


def test_teams_gets_runs_of_text_without_functions():
    card = body("teams", letter(HOSTILE))["attachments"][0]["content"]

    assert {run["type"] for block in card["body"] for run in block["inlines"]} == {"TextRun"}
    assert "{{" not in json.dumps(card["body"][1]["inlines"][0]["text"])


def test_ntfy_keeps_the_priority_in_the_url():
    request = build_request("https://ntfy.sh/x?priority=max", letter("off"))

    assert parse_qs(urlsplit(request.url).query) == {"priority": ["max"], "title": ["prod: action needed (00:00 UTC)"]}
    assert request.body == b"w0: off\n  fix: bootstrap up prod.yml"
