"""The installation of docker-ce from a signed repository on a real Debian."""

from __future__ import annotations

import resource
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from bootstrap.model.cluster import Docker, Packages
from bootstrap.userdata import render, render_upgrade
from tests.userdata.apt_repository import Key, Repository, run
from tests.userdata.cases import AGENT, TARGETS, cluster, pool
from tests.userdata.mirrors import serve, shorten_limits, slow_mirror

pytestmark = [pytest.mark.lab, pytest.mark.slow]

SUITE = "trixie"
MIRROR = "http://deb.debian.org/debian"
NEEDED = "ca-certificates,curl,gpg,python3-minimal"
LOCK = """
import fcntl, sys, time
lock = open("/var/lib/dpkg/lock-frontend", "w")
fcntl.lockf(lock, fcntl.LOCK_EX)
print("held", flush=True)
time.sleep(3)
"""


@pytest.fixture(scope="module")
def debian(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """A Debian with only our package source and a systemctl that does nothing."""
    root = tmp_path_factory.mktemp("debian") / "root"
    run("mmdebstrap", "--quiet", "--variant=apt", f"--include={NEEDED}", SUITE, str(root), MIRROR)
    (root / "etc/apt/sources.list").unlink()
    systemctl = root / "usr/bin/systemctl"
    systemctl.unlink(missing_ok=True)
    systemctl.write_text('#!/bin/sh\n[ "$1" != is-active ]\n')
    systemctl.chmod(0o755)
    yield root
    shutil.rmtree(root)


@pytest.fixture
def machine(debian: Path, tmp_path: Path) -> Iterator[Path]:
    """A new copy of it."""
    root = tmp_path / "root"
    run("cp", "-a", "--reflink=auto", str(debian), str(root))
    yield root
    shutil.rmtree(root)


@pytest.fixture(scope="module")
def keys(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Key, Key]]:
    """Docker's key for this test, and another one."""
    home = tmp_path_factory.mktemp("keys")
    both = Key(home / "right"), Key(home / "wrong")
    yield both
    for key in both:
        key.forget()


def boot(machine: Path, key: Key, address: str = "file:///repository") -> subprocess.CompletedProcess[str]:
    """Run the user-data of a worker, with this key as Docker's."""
    group = pool("worker", "docker-ce")
    docker = {"repository": address, "key_deb": key.fingerprint}
    script = render(cluster("local", group), group, TARGETS["local"], agent=AGENT, docker=docker)
    return start(machine, script)


def start(machine: Path, script: str, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run a script on the machine, to which cloud-init has given an ID."""
    (machine / "var/lib/cloud/data").mkdir(parents=True, exist_ok=True)
    (machine / "var/lib/cloud/data/instance-id").write_text("i-0\n")
    (machine / "script").write_text(script)
    argv = ["chroot", str(machine), "/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin:/sbin:/bin", "sh", "/script"]
    return subprocess.run([*argv, *arguments], capture_output=True, text=True, check=False)


def status(machine: Path, package: str) -> str:
    """dpkg's status of a package; "" if it is unknown."""
    argv = ["chroot", str(machine), "dpkg-query", "-W", "-f=${Status} ${Version}", package]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout


def test_exactly_this_version_is_installed_and_never_upgraded(machine: Path, keys: tuple[Key, Key]):
    Repository(machine / "repository", keys[0], SUITE)

    done = boot(machine, keys[0])
    run("chroot", str(machine), "apt-get", "-y", "dist-upgrade")

    assert done.returncode == 0, done.stderr
    for package in ("docker-ce", "docker-ce-cli"):
        assert status(machine, package) == f"hold ok installed 5:29.1.3-1~debian.13~{SUITE}"
    assert status(machine, "containerd.io").startswith("hold ok installed")
    assert "the engine is Docker version 29.1.3, build fake" in done.stderr


def test_a_second_run_changes_nothing_within_a_second(machine: Path, keys: tuple[Key, Key]):
    Repository(machine / "repository", keys[0], SUITE)
    assert boot(machine, keys[0]).returncode == 0
    shutil.rmtree(machine / "repository")

    seconds = []
    for _ in range(5):  # the quickest counts, and its own work alone: this machine may be busy with something else
        before = worked()
        done = boot(machine, keys[0])
        seconds.append(worked() - before)
        assert done.returncode == 0, done.stderr

    assert min(seconds) < 1


def worked() -> float:
    """Seconds of CPU time of all child processes that have ended."""
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime


def test_another_key_is_refused(machine: Path, keys: tuple[Key, Key]):
    Repository(machine / "repository", keys[1], SUITE)

    done = boot(machine, keys[0])

    assert done.returncode == 78
    assert f"is {keys[1].fingerprint}, not {keys[0].fingerprint}: nothing was installed" in done.stderr
    assert status(machine, "docker-ce") == ""


def test_a_second_key_in_the_file_is_refused(machine: Path, keys: tuple[Key, Key]):
    """apt would trust both."""
    repository = Repository(machine / "repository", keys[0], SUITE)
    keys[1].export(repository.root / "other")
    file = repository.root / "gpg"
    file.write_text(file.read_text() + (repository.root / "other").read_text())

    done = boot(machine, keys[0])

    assert done.returncode == 78
    assert "nothing was installed" in done.stderr


def test_a_release_signed_with_another_key_is_refused_at_once(machine: Path, keys: tuple[Key, Key]):
    repository = Repository(machine / "repository", keys[0], SUITE)
    keys[1].sign(repository.suite / "Release")

    done = boot(machine, keys[0])

    assert done.returncode == 78
    assert "a key or signature is wrong" in done.stderr
    assert "trying again" not in done.stderr
    assert status(machine, "docker-ce") == ""


def test_a_package_that_does_not_match_its_index_is_retried(machine: Path, keys: tuple[Key, Key]):
    repository = Repository(machine / "repository", keys[0], SUITE)
    file = next(repository.pool.glob("docker-ce_5_29.1.3*"))
    data = file.read_bytes()
    (machine / "whole.deb").write_bytes(data)
    file.write_bytes(data[:-20] + bytes(20))  # same length, other bytes
    mirror = f"#!/bin/sh\ndpkg -l docker-ce >>/seen 2>&1\ncat /whole.deb >/repository/linux/debian/pool/{file.name}\n"
    (machine / "usr/bin/sleep").unlink()
    (machine / "usr/bin/sleep").write_text(mirror)
    (machine / "usr/bin/sleep").chmod(0o755)

    done = boot(machine, keys[0])

    assert done.returncode == 0, done.stderr
    assert "trying again" in done.stderr
    assert "no packages found matching docker-ce" in (machine / "seen").read_text()
    assert status(machine, "docker-ce").startswith("hold ok installed")


def add_source(machine: Path, line: str) -> None:
    (machine / "etc/apt/sources.list.d/other.list").write_text(f"{line}\n")
    (machine / "etc/apt/apt.conf.d/99direct").write_text('Acquire::http::Proxy::127.0.0.1 "DIRECT";\n')


def test_the_distribution_s_mirror_is_not_asked_if_the_image_has_all_dependencies(machine: Path, keys: tuple[Key, Key]):
    Repository(machine / "repository", keys[0], SUITE)
    shorten_limits(machine)
    with slow_mirror() as mirror, serve(machine / "repository") as address:
        add_source(machine, f"deb {mirror.url}/debian {SUITE} main")
        done = boot(machine, keys[0], address)

    assert done.returncode == 0, done.stderr
    assert mirror.requests == []


def test_a_dependency_in_the_image_s_index_is_installed_although_a_mirror_is_slow(machine: Path, keys: tuple[Key, Key]):
    docker = Repository(machine / "repository", keys[0], SUITE)
    docker.package("containerd.io", "2.1.6-1", depends="dependency")
    docker.index()
    keys[0].sign(docker.suite / "Release")
    distribution = Repository(machine / "distribution", keys[1], SUITE)
    distribution.package("dependency", "1")
    distribution.index()
    keys[1].sign(distribution.suite / "Release")
    keys[1].export(machine / "distribution.asc")
    shorten_limits(machine)
    with slow_mirror() as mirror, serve(machine / "distribution") as address:
        needed = f"deb [signed-by=/distribution.asc] {address}/linux/debian {SUITE} stable"
        add_source(machine, needed)
        run("chroot", str(machine), "apt-get", "update")
        add_source(machine, f"deb {mirror.url}/debian {SUITE} main\n{needed}")
        done = boot(machine, keys[0])

    assert done.returncode == 0, done.stderr
    assert status(machine, "dependency").startswith("install ok installed")
    assert done.stderr.index(mirror.url) < done.stderr.index("installing: ")
    assert "these package sources fail; none was needed" in done.stderr


def test_debian_s_docker_cli_is_replaced(machine: Path, keys: tuple[Key, Key]):
    """Both packages have /usr/bin/docker."""
    Repository(machine / "repository", keys[0], SUITE)
    old = machine / "repository/linux/debian/pool/docker-cli_26.1.5.deb"
    run("chroot", str(machine), "dpkg", "--install", f"/{old.relative_to(machine)}")

    done = boot(machine, keys[0])

    assert done.returncode == 0, done.stderr
    assert status(machine, "docker-ce-cli").startswith("hold ok installed")
    assert "ok installed" not in status(machine, "docker-cli")


def test_the_script_waits_for_dpkg_s_lock(machine: Path, keys: tuple[Key, Key]):
    """unattended-upgrades holds it on a new machine."""
    Repository(machine / "repository", keys[0], SUITE)
    holder = subprocess.Popen(["chroot", str(machine), "python3", "-c", LOCK], stdout=subprocess.PIPE)
    assert holder.stdout
    assert holder.stdout.readline() == b"held\n"

    done = boot(machine, keys[0])

    assert holder.wait(60) == 0
    holder.stdout.close()
    assert done.returncode == 0, done.stderr
    assert status(machine, "docker-ce").startswith("hold ok installed")


def test_an_upgrade_of_the_distribution_s_engine_is_seen_before_its_download(machine: Path, keys: tuple[Key, Key]):
    repository = Repository(machine / "repository", keys[0], SUITE)
    run("chroot", str(machine), "dpkg", "--install", "/repository/linux/debian/pool/containerd.io_2.1.5-1.deb")
    repository.package("containerd.io", "2.1.6-1")
    repository.index()
    keys[0].sign(repository.suite / "Release")
    keys[0].export(machine / "distribution.asc")
    (machine / "run/bootstrap").mkdir()
    group = pool("worker", "distro")
    script = render_upgrade(cluster("local", group), group)
    with serve(machine / "repository") as address:
        add_source(machine, f"deb [signed-by=/distribution.asc] {address}/linux/debian {SUITE} stable")
        seen = start(machine, script, "look")
        fetched = start(machine, script, "fetch")
    done = start(machine, script, "install")

    assert "Inst containerd.io" in seen.stdout
    assert "waiting" not in seen.stderr
    assert [one.returncode for one in (seen, fetched, done)] == [0] * 3, fetched.stderr + done.stderr
    assert status(machine, "containerd.io").endswith("2.1.6-1")


def test_an_engine_is_upgraded_to_exactly_the_next_version(machine: Path, keys: tuple[Key, Key]):
    """While the engine is off, nothing is downloaded. The packages are held again."""
    Repository(machine / "repository", keys[0], SUITE)
    assert boot(machine, keys[0]).returncode == 0
    group = pool("worker", "docker-ce", docker=Docker(Packages.DOCKER_CE, "29.1.4"))
    docker = {"repository": "file:///repository", "key_deb": keys[0].fingerprint}
    script = render_upgrade(cluster("local", group), group, docker)

    seen = start(machine, script, "look")
    fetched = start(machine, script, "fetch")
    assert status(machine, "docker-ce").endswith(f"5:29.1.3-1~debian.13~{SUITE}")
    (machine / "repository/linux/debian/gpg").unlink()  # a download would begin with this key
    done = start(machine, script, "install")
    again = start(machine, script, "install")

    assert seen.stdout == "Docker version 29.1.3, build fake\n", seen.stderr
    assert [one.returncode for one in (seen, fetched, done, again)] == [0] * 4, fetched.stderr + done.stderr
    for package in ("docker-ce", "docker-ce-cli"):
        assert status(machine, package) == f"hold ok installed 5:29.1.4-1~debian.13~{SUITE}"
    assert status(machine, "containerd.io").startswith("hold ok installed")
    assert "Unpacking" in done.stdout + done.stderr
    assert "Unpacking" not in again.stdout + again.stderr
