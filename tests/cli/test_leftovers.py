"""What the command line says if the first `up` on a cloud fails after it has created something."""

import json
from dataclasses import replace

import pytest
from click.testing import CliRunner

from bootstrap import inventory
from bootstrap.cli.root import root
from bootstrap.cli.run import Run
from bootstrap.core.session import Session
from bootstrap.errors import BootstrapError
from tests.fakes.clock import FakeClock
from tests.fakes.cluster import cluster
from tests.fakes.provider import FakeProvider

FAILURE = BootstrapError("it does not work", fix="repair it", code="broken")
EXISTS = "exist now, and cost money until they are deleted"


def open_fake(machines=("small",)):
    spec = cluster(managers=1)
    spec = replace(spec, managers=replace(spec.managers, machines=machines))
    return Session(spec, FakeProvider(spec), FakeClock())


@pytest.fixture
def fail_up(file, monkeypatch):
    """Runs `up`, in which this stage raises the error."""

    def run(session, stage, *options, error=FAILURE):
        def fail(*_, **__):
            raise error

        monkeypatch.setattr(f"bootstrap.core.phases.applying.{stage}", fail)
        opened = Run(open_session=lambda *_, **__: session, terminal=False)
        return CliRunner().invoke(root, ["up", str(file), "--yes", *options], obj=opened)

    return run


def test_the_error_keeps_its_keys(fail_up):
    result = fail_up(open_fake(), "finish_replacement", "-o", "json")

    left = f"these parts of prod {EXISTS}: machine (1), host (1); `bootstrap down FILE` deletes them"
    error = {"code": "broken", "what": "it does not work", "where": "", "fix": f"repair it; {left}"}
    assert (result.exit_code, json.loads(result.stdout)) == (1, {"error": error})
    assert result.stderr.endswith(f"hint: repair it\nnote: {left}\n")


def test_an_interrupted_run_says_it_even_if_quiet(fail_up):
    result = fail_up(open_fake(), "finish_replacement", "-q", error=KeyboardInterrupt())

    assert (result.exit_code, EXISTS in result.stderr) == (130, True)


def test_it_is_not_said_without_resources_or_a_cloud_or_for_a_running_cluster(fail_up):
    running = open_fake()
    list(running.apply(running.plan_up()))

    results = [fail_up(session, "finish_replacement") for session in (running, open_fake(machines=()))]
    results.append(fail_up(open_fake(), "apply_plan"))

    assert [result.stderr.splitlines()[-1] for result in results] == ["hint: repair it"] * 3


def test_it_warns_if_the_cloud_does_not_list_the_resources(fail_up, monkeypatch):
    def refuse(*_):
        raise BootstrapError("the credentials have expired")

    monkeypatch.setattr(Session, "plan_down", refuse)

    assert "hint: repair it\nnote: parts of prod may exist now, and cost" in fail_up(open_fake(), "apply_plan").stderr


@pytest.mark.slow
def test_the_gateways_on_aws_are_named(fail_up, file):
    from bootstrap.clouds.aws import Aws
    from bootstrap.providers.aws.provider import AwsProvider
    from tests.simulators.aws.overlay import Cloud, install

    file.write_text(inventory.starter("aws"))
    spec = inventory.load(file)
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)):
        session = Session(spec, AwsProvider(spec, lambda _: None, Aws(spec.settings.region), clock.sleep), clock)
        notes = [fail_up(session, stage).stderr.splitlines()[-1] for stage in ("wait_for_homes", "apply_plan")]

    assert notes[0] == notes[1]  # the second attempt has created nothing itself
    assert f"{EXISTS}: machine (5), " in notes[0]
    assert "nat-gateway (3)" in notes[0]
