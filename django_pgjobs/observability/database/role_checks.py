"""The doctor's checks of what ``pgjobs_roles`` has set up."""

from __future__ import annotations

from django.utils.translation import gettext as _

from ...administration.access.grants import explain_missing_policies, explain_stale_grants
from ...store.execute import Executor
from .findings import Check, Finding


def check_roles(connection: Executor) -> list[Check]:
    """Check the roles of all processes, whichever role this connection has."""
    return [
        _as_check(
            "grants",
            _("Grants"),
            _("a role lacks a privilege that pgjobs_roles grants"),
            explain_stale_grants(connection),
        ),
        _as_check(
            "policies",
            _("Row-level security policies"),
            _("only some of the tables have them"),
            explain_missing_policies(connection),
        ),
    ]


def _as_check(check_id: str, name: str, rule: str, problems: list[tuple[str, str]]) -> Check:
    findings = tuple(Finding(text, remedy) for text, remedy in problems)
    return Check(
        check_id, name, _("incomplete") if findings else _("none missing"), rule, findings
    )
