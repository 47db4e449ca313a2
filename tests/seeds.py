"""Make the examples that Hypothesis generates depend on its seed alone."""

from __future__ import annotations

from hypothesis.internal.conjecture import providers


def ignore_source_constants() -> None:
    """Stop Hypothesis from drawing the literals of the modules that have been imported so far.

    Those differ with every edit, and with the tests that ran earlier in the same process, so a
    failure might not repeat. Hypothesis has no setting for this.
    """
    providers.is_local_module_file = lambda path: False
