"""A site runs the package that it is given, and its ledger has only whole lines."""

from __future__ import annotations

import pytest

from tests import ledger
from tests.rig.packages import copy_package, copy_revision
from tests.rig.site import Site


def test_a_site_runs_todays_tests_with_another_package(tmp_path):
    package = tmp_path / "other"
    package.mkdir()
    (package / "__init__.py").touch()
    (package / "greet.py").write_text("from tests import ledger; ledger.write('hello', 7)")
    site = Site(tmp_path, "unused", code=copy_package(tmp_path / "code", package))

    site.drive("django_pgjobs.greet")

    assert [(line["event"], line["tenant"]) for line in ledger.read(site.ledger)] == [("hello", 7)]


def test_a_driver_that_fails_is_an_error(tmp_path):
    with pytest.raises(AssertionError, match="no_such_driver"):
        Site(tmp_path, "unused").drive("no_such_driver")


def test_an_unknown_revision_is_an_error(tmp_path):
    with pytest.raises(AssertionError, match="no-such-revision"):
        copy_revision(tmp_path, "no-such-revision")


def test_a_line_of_the_ledger_is_read_once_it_is_complete(tmp_path):
    path = tmp_path / "ledger"
    lines = ledger.follow(path)
    assert next(lines) == []

    ledger.append(path, '{"event": "start"}\n{"event": ')
    assert next(lines) == [{"event": "start"}]

    ledger.append(path, '"end"}\n')
    assert next(lines) == [{"event": "end"}]
