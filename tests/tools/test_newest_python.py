"""The interpreter that other queues are measured with."""

from __future__ import annotations

import sys

import pytest

from benchmarks.peers.environments import newest_python

pytestmark = pytest.mark.skipif(sys.version_info >= (3, 14), reason="there is none newer")


@pytest.fixture
def pyenv(tmp_path, monkeypatch):
    """Return the root of pyenv, with a shim of Python 3.14 on the path that runs nothing."""
    shim = tmp_path / "shims" / "python3.14"
    shim.parent.mkdir()
    shim.write_text("#!/bin/sh\nexit 127\n")
    shim.chmod(0o755)
    monkeypatch.setenv("PATH", str(shim.parent))
    monkeypatch.setenv("PYENV_ROOT", str(tmp_path))
    return tmp_path


def test_the_shim_of_an_inactive_version_is_skipped(pyenv):
    assert newest_python() == sys.executable


def test_an_inactive_version_is_still_found(pyenv):
    interpreter = pyenv / "versions" / "3.14.0" / "bin" / "python3.14"
    interpreter.parent.mkdir(parents=True)
    interpreter.write_text("#!/bin/sh\nexit 0\n")
    interpreter.chmod(0o755)

    assert newest_python() == str(interpreter)
