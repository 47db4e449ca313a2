"""The query in the rollback steps."""

from __future__ import annotations

import textwrap
from dataclasses import dataclass

from django.core.mail import EmailMessage

from django_pgjobs.mail import EmailBackend, email_options
from tests.docs.blocks import DOCS
from tests.mail.sending import QUEUE, use_backend


@dataclass
class Layout:
    columns: int


def test_the_query_lists_only_the_jobs_that_old_workers_leave(db, declare, capsys, settings):
    use_backend(settings, QUEUE)

    @declare
    def export(layout: Layout | None = None, ids: tuple[int, ...] = ()) -> None: ...

    typed = export.enqueue(Layout(2))
    export.enqueue(ids=(1, 2))
    export.enqueue()
    for is_bulk in (True, False):
        with email_options(bulk=is_bulk):
            EmailBackend(using="real").send_messages([EmailMessage(to=["ann@example.com"])])
    page = (DOCS / "reference/upgrading.md").read_text(encoding="utf-8")
    code = page.split("```python\n")[1].split("```")[0]

    exec(textwrap.dedent(code), {})  # noqa: S102 - our own page

    listed = capsys.readouterr().out
    assert len(listed.splitlines()) == 2
    assert f"({typed.id}, " in listed
    assert "send_bulk_email" in listed
