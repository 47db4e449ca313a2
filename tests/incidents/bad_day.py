"""What a play can do to the shop, and the harm that the provider saw by the end of the day."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace
from datetime import timedelta
from functools import cached_property
from threading import Event
from time import monotonic
from urllib.parse import urlencode

from bs4 import Tag

from tests.incidents.browser import Browser, Shown, text_of
from tests.incidents.provider import Provider
from tests.incidents.site import PATIENCE, Deployment
from tests.incidents.stage import Stage

#: In seconds: how long the site gets to notice that the clock has skipped.
_PAUSE = 0.5

#: The number of skips in which a deadline is reached.
_SKIPS = 40

#: In seconds: the real time that an idle site gets after a deadline, for a loaded machine.
_GRACE = 5

_IMPORTS = """
from datetime import timedelta
from django_pgjobs import enqueue_many, operations
from tests.incidents.shop.jobs import *
"""

_IS_BUSY = """
SELECT EXISTS (
    SELECT FROM jobs_active
    WHERE status = 'running' OR (status <> 'blocked' AND scheduled_at <= now())
) OR EXISTS (
    SELECT FROM breakers WHERE state = 'open' AND retry_at <= now()
) OR EXISTS (
    SELECT FROM cron_schedules WHERE next_run_at <= now()
)
"""


@dataclass
class Harm:
    """Effects, by what went wrong with them. The last two don't fail a play, but are compared.

    Attributes:
        late: the cause was gone, and they didn't happen in time.
        missing_in_silence: they never happened or were undone, and nothing said so.
        repeated_in_silence: they happened more than once, and no advice had warned of it.
        missing: like ``missing_in_silence``, including those that the site reported.
        repeated: like ``repeated_in_silence``, including those that the advice warned of.
    """

    late: list[str] = field(default_factory=list)
    missing_in_silence: list[str] = field(default_factory=list)
    repeated_in_silence: list[str] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    repeated: list[str] = field(default_factory=list)

    @property
    def fails(self) -> bool:
        return bool(self.late or self.missing_in_silence or self.repeated_in_silence)

    def exceeds(self, other: Harm) -> list[str]:
        """Return the kinds of harm of which this has more."""
        return [kind for kind, ours in vars(self).items() if len(ours) > len(vars(other)[kind])]

    def __str__(self) -> str:
        kinds = [f"{len(ours)} {kind} {ours[:3]}" for kind, ours in vars(self).items() if ours]
        return ", ".join(kinds) or "no harm"


class BadDay:
    """A shop with one worker, which is restarted if it exits, and an operator on call.

    Time skips only while the site is idle, and deadlines count only that time. So a loaded
    machine makes a play slower, but no effect late.
    """

    def __init__(self, stage: Stage, site: Deployment, provider: Provider) -> None:
        self.site = site
        self.provider = provider
        self._stage = stage
        self._job_by_effect: dict[str, str] = {}
        self._late: list[str] = []
        self._is_warned = False
        self._worker = site.worker("--maintain")

    # The shop

    def run(self, code: str) -> None:
        """Run code that sees the shop's programs and models, and ``operations``."""
        self.site.run("shell", "--command", _IMPORTS + code)

    def expect(self, job: str, effects: Iterable[str]) -> None:
        """Declare effects that must each happen once, or else the overview must name this job."""
        self._job_by_effect |= dict.fromkeys(effects, job)

    def count(self, status: str) -> int:
        """Return the number of jobs with a status. It serves to time events, never to judge."""
        return self.site.value(
            "SELECT count(*) FROM (SELECT status::text FROM jobs_active UNION ALL "
            "SELECT status::text FROM jobs_completed) AS job WHERE status = %s",
            status,
        )

    # Time

    def wait(self, condition: Callable[[], object], what: str) -> None:
        """Wait in real time for something that the play depends on."""
        deadline = monotonic() + PATIENCE
        while not condition():
            assert monotonic() < deadline, f"Waited in vain for {what}. See {self.site.folder}."
            self._pause()

    def wait_for(self, *effects: str) -> None:
        """Wait in real time until the provider has accepted these effects."""
        self.wait(lambda: all(self.provider.done[effect] for effect in effects), str(effects))

    def lingers(self) -> None:
        """Give a busy worker the real time to react to something that it doesn't acknowledge."""
        Event().wait(_GRACE)

    def passes(self, duration: timedelta, *, skips: int = 10) -> None:
        """Let time pass in equal skips. The site does all that is due between them."""
        self._skip_until(lambda: False, duration, skips)

    def resumes(self, *, within: timedelta) -> None:
        """The cause is gone: any expected effect that doesn't happen in this time is late."""
        if not self._skip_until(lambda: not self._missing(), within, _SKIPS):
            deadline = monotonic() + _GRACE
            while self._missing() and monotonic() < deadline:
                self._settle()
        self.has_finished()

    def has_finished(self) -> None:
        """Any expected effect that isn't in force now is late, even if the site reports it."""
        self._late += [effect for effect in self._missing() if effect not in self._late]

    def jobs_end(self) -> None:
        """Let time pass until all jobs have ended, in whatever way."""
        is_empty = "SELECT NOT EXISTS (SELECT FROM jobs_active)"
        has_ended = self._skip_until(lambda: self.site.value(is_empty), timedelta(hours=1), _SKIPS)
        if not has_ended:
            self.has_finished()

    # Events

    def deploy(self) -> None:
        """Replace the worker gracefully. The provider answers once the shutdown has begun."""
        old = self._worker
        old.terminate()
        self.wait(lambda: "worker stopping" in old.output(), "the shutdown")
        self.provider.recover()
        assert old.wait(PATIENCE) == 0
        self._pause()

    def fail_over(self, *, seconds: float, answers: Iterable[str] = ()) -> None:
        """Take the database away for a real time, in which the provider answers these effects."""
        self._stage.server.stop("immediate")
        self.provider.answer(*answers)
        Event().wait(seconds)
        self._stage.start_server()
        self._pause()

    # The customer

    def customer_presses(self, label: str, *, on: str) -> None:
        """Press a button on one of the shop's pages."""
        self.browser.open(on)
        self.browser.press(label)

    def customer_expects(self, text: str, *, on: str, job: str) -> None:
        """Expect one of the shop's pages to show this state now. That counts as an effect."""
        self.browser.open(on)
        shown = text_of(self.browser.page.select("#state")[0])
        print("customer:", shown)
        self.expect(job, [f"show {text}"])
        self.provider.done[f"show {shown}"] += 1

    # The operator

    @cached_property
    def browser(self) -> Browser:
        # Workers follow the database's clock, but the admin also reads its own.
        environment = self.site.environment | self._stage.clock
        return replace(self.site, environment=environment).admin()

    def problem(self, job: str) -> Shown | None:
        """Return the first item on the overview that names a job."""
        self.browser.open("/admin/django_pgjobs/")
        items = self.browser.page.select("#problems > li")
        print("overview:", *map(text_of, items), sep="\n  ")
        item = next((item for item in items if job in text_of(item)), None)
        return item and Shown(text_of(item.select("strong")[0]), text_of(item), item)

    def follow_advice(self, job: str, *, warning: str = "", step: str = "") -> None:
        """Press the main button of the job's problem, if it has one, and confirm with the presets.

        Args:
            job: a part of its name.
            warning: a pattern. If the advice has it, the operator was warned of the harm.
            step: the one that the advice describes, if it asks the operator to choose a step.
        """
        problem = self.problem(job)
        button = problem and problem.item.select_one(":scope > .button, :scope > form button")
        if problem and button:
            self._read(problem.text, warning)
            self.browser.press(text_of(button), problem.item)
            if step and self._link_to(step):
                self.retry_from(step, warning=warning)
            elif text_of(button).endswith("…"):
                self._confirm(warning)

    def retry_from(self, step: str, *, warning: str = "") -> None:
        """Follow the current page's link to retry a job from a step, and confirm."""
        link = self._link_to(step)
        assert link, text_of(self.browser.page)
        self.browser.open(str(link["href"]))
        self._confirm(warning)

    def advised_command(self, name: str, *, warning: str = "") -> list[str]:
        """Wait for an alert that advises a management command, and return that as it is stated."""
        pattern = re.compile(rf"manage\.py ({name}(?: --[\w-]+(?: [\w.,]*\w)?)*)")
        self.wait(lambda: any(map(pattern.search, self.provider.alerts)), f"an alert with {name}")
        *_, alert = filter(pattern.search, self.provider.alerts)
        self._read(alert, warning)
        return shlex.split(pattern.findall(alert)[0])

    # The verdict

    def harm(self) -> Harm:
        """Return what went wrong with the expected effects."""
        assert self._job_by_effect, "The play expects no effect."
        self._settle()
        missing = self._missing()
        repeated = [effect for effect in self._job_by_effect if self.provider.count(effect) > 1]
        harm = Harm(late=self._late, missing=missing, repeated=repeated)
        if not self._is_warned:
            jobs = {self._job_by_effect[effect] for effect in missing}
            unreported = {job for job in jobs if not self.problem(job)}
            harm.missing_in_silence = [
                effect for effect in missing if self._job_by_effect[effect] in unreported
            ]
            harm.repeated_in_silence = repeated
        return harm

    def _missing(self) -> list[str]:
        return [effect for effect in self._job_by_effect if self.provider.count(effect) < 1]

    def _link_to(self, step: str) -> Tag | None:
        query = urlencode({"step": step})
        return self.browser.page.select_one(f'a[href$="{query}"]')

    def _confirm(self, warning: str) -> None:
        form = self.browser.page.select("#content form[method=post]")[0]
        self._read(text_of(form), warning)
        reason = {"reason": "As advised"} if form.select("[name=reason]") else {}
        self.browser.submit(form, **reason)

    def _read(self, text: str, warning: str) -> None:
        print("read:", text)
        if warning and re.search(warning, text):
            self._is_warned = True

    def _skip_until(self, condition: Callable[[], object], most: timedelta, skips: int) -> bool:
        self._settle()
        for _ in range(skips):
            if condition():
                return True
            self._stage.skip(most / skips)
            self._settle()
        return bool(condition())

    def _settle(self) -> None:
        self._pause()
        self.wait(lambda: not self.site.value(_IS_BUSY), "the site to be idle")

    def _pause(self) -> None:
        Event().wait(_PAUSE)
        if self._worker.poll() is not None:
            self._worker = self.site.worker("--maintain")
