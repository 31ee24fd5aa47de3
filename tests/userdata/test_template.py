"""Quoting in templates."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from bootstrap.errors import BootstrapError
from bootstrap.userdata import template
from bootstrap.userdata.template import environment, render_template, templates


@pytest.fixture
def page(monkeypatch: pytest.MonkeyPatch) -> Iterator[dict[str, str]]:
    """Replace the templates."""
    pages: dict[str, str] = {}
    environment.cache_clear()
    monkeypatch.setattr(template, "source", pages.get)
    yield pages
    environment.cache_clear()


def code(page: dict[str, str], text: str, **context: object) -> str:
    """The error code of this template."""
    page["x"] = text
    with pytest.raises(BootstrapError) as caught:
        render_template("x", context)
    return caught.value.code


@pytest.mark.parametrize(
    "text",
    [
        "{{ name }}",
        "{{ 'literal' }}",
        "{{ 'a' ~ (name | sh) }}",
        "{{ flag }}",
        "{{ number }}",
        "{{ none }}",
        "{{ [name] }}",
    ],
)
def test_an_unquoted_value_is_refused(page: dict[str, str], text: str):
    assert code(page, text, name="$(id)", flag=True, number=1.5, none=None) == "E072"


def test_quoted_values_and_integers_are_allowed(page: dict[str, str]):
    page["x"] = "a={{ name | sh }} b={{ number }}"

    assert render_template("x", {"name": "it's $(id)", "number": 3}) == "a='it'\"'\"'s $(id)' b=3"


def test_includes_work(page: dict[str, str]):
    page["part"] = "in={{ name | sh }}\n"
    page["x"] = "{% include 'part' %}"

    assert render_template("x", {"name": "a b"}) == "in='a b'\n"


def test_an_unquoted_value_in_a_macro_is_refused(page: dict[str, str]):
    assert code(page, "{% macro m(v) %}{{ v }}{% endmacro %}{{ m(name) }}", name="$(id)") == "E072"


@pytest.mark.parametrize(
    "text", ["{{ name | safe }}", "{{ name | tojson }}", "{{ name | e }}", "{% if %}", "{% include 'no' %}"]
)
def test_an_unreadable_template_is_named(page: dict[str, str], text: str):
    assert code(page, text, name="x") == "E070"


def test_an_undefined_name_is_an_error(page: dict[str, str]):
    assert code(page, "{{ nmae | sh }}") == "E071"
    assert code(page, "{{ nmae }}") == "E071"
    assert code(page, "{% if nmae %}{% endif %}") == "E071"


@pytest.mark.parametrize("value", ["a\0b", "\ud800"])
def test_values_that_no_script_can_contain_are_refused(value: str):
    with pytest.raises(BootstrapError) as caught:
        template.sh(value)

    assert caught.value.code == "E077"


@pytest.mark.parametrize("name", ["../pyproject.toml", "/etc/passwd", "x/../node.sh.j2"])
def test_templates_come_only_from_their_directory(name: str):
    assert template.source(name) is None


def test_no_template_puts_quotes_around_a_value():
    """A quoted word within quotes is not protected: `"{{ x | sh }}"`."""
    for path in templates().iterdir():
        for line in path.read_text(encoding="utf-8").splitlines():
            quoted = re.findall(r"""'[^']*'|"[^"]*\"""", re.sub(r"\{\{.*?\}\}", "{{}}", line))
            assert not [one for one in quoted if "{{" in one], f"{path.name}: {line}"


def test_every_value_in_a_template_is_quoted():
    for path in templates().iterdir():
        for value in re.findall(r"\{\{(.*?)\}\}", path.read_text(encoding="utf-8")):
            assert value.endswith("| sh "), f"{path.name}: {value}"
