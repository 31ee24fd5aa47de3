from __future__ import annotations

import pytest

from bootstrap.core.new_file import new_file


@pytest.mark.parametrize("end", [OSError(28, "No space left on device"), KeyboardInterrupt()])
def test_an_incomplete_file_is_deleted(tmp_path, end):
    """A part of a backup would look like a backup."""

    def write() -> None:
        with new_file(tmp_path / "x.tar") as file:
            file.write(b"the beginning")
            raise end

    with pytest.raises(type(end)):
        write()

    assert not list(tmp_path.iterdir())


def test_an_existing_file_stays_as_it_is(tmp_path):
    path = tmp_path / "x.tar"
    path.write_text("mine")

    with pytest.raises(FileExistsError), new_file(path):
        pass

    assert path.read_text() == "mine"
