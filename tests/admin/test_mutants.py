"""The admin's mutants match the code. ``make search NAME=mutants`` runs them."""

from __future__ import annotations

from tests.admin.mutants import MUTANTS, PACKAGE, ROOT


def test_each_guard_and_its_test_exist():
    for name, mutant in MUTANTS.items():
        file, test = mutant.killer.split("::")
        assert mutant.guard in (PACKAGE / mutant.file).read_text(), name
        assert f"def {test}(" in (ROOT / "tests" / file).read_text(), name
