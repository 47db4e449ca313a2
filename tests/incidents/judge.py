"""Turn a bad day into a test: judge it, and compare it with releases.

``PGJOBS_REVISION`` lists the commits to compare with. ``PGJOBS_JUDGE`` names a commit to judge in
place of today's package.
"""

from __future__ import annotations

import inspect
import os
from collections.abc import Callable
from functools import wraps
from pathlib import Path
from typing import Any

import pytest

from tests.incidents.bad_day import BadDay, Harm
from tests.incidents.provider import Api, Provider, Smtp, serving
from tests.incidents.stage import TODAY, Stage
from tools.machine import LOOPBACK

#: In seconds. The site must soon notice that the clock has skipped.
PGJOBS = {"POLL_INTERVAL": 0.25, "HEARTBEAT_INTERVAL": 2, "ALERT_INTERVAL": 5}

Play = Callable[..., None]


class HarmDone(AssertionError):
    """A play has failed by its own rules. Nothing else counts as an expected failure."""


def play(*, fault: str = "", mail: str = "smtp", **pgjobs: Any) -> Callable[[Play], Play]:
    """Make a test of a function whose first parameter is a ``BadDay``.

    Args:
        fault: what today's package does wrong, which makes the play a strict expected failure.
            It must still be no worse than on a release.
        mail: ``"smtp"`` or ``"api"``. A test parameter with this name takes precedence.
        pgjobs: further settings.
    """

    def decorate(script: Play) -> Play:
        @wraps(script)
        def test(request: pytest.FixtureRequest, **arguments: Any) -> None:
            judged = os.environ.get("PGJOBS_JUDGE") or TODAY
            revisions = os.environ.get("PGJOBS_REVISION", "").split()

            def harm_on(package: str) -> Harm:
                harm = _perform(
                    lambda day: script(day, **arguments),
                    request.getfixturevalue("stage"),
                    request.getfixturevalue("tmp_path"),
                    package=package,
                    environment={"SHOP_MAIL": arguments.get("mail", mail)},
                    pgjobs=PGJOBS | pgjobs,
                )
                request.node.user_properties.append(("harm", f"{package}: {harm}"))
                return harm

            harm = harm_on(judged)
            # No release can do less harm than none.
            for revision in revisions if harm.exceeds(Harm()) else ():
                before = harm_on(revision)
                assert not harm.exceeds(before), f"{harm}, but on {revision}: {before}"
            if fault and judged == TODAY:
                request.applymarker(pytest.mark.xfail(reason=fault, raises=HarmDone, strict=True))
            if harm.fails:
                raise HarmDone(str(harm))

        _, *own = inspect.signature(script).parameters.values()
        *ours, _ = inspect.signature(test, follow_wrapped=False).parameters.values()
        test.__signature__ = inspect.Signature([*ours, *own])
        return test

    return decorate


def _perform(
    script: Callable[[BadDay], None],
    stage: Stage,
    folder: Path,
    *,
    package: str,
    environment: dict[str, str],
    pgjobs: dict[str, Any],
) -> Harm:
    provider = Provider()
    with (
        serving(provider, Api) as api_port,
        serving(provider, Smtp) as smtp_port,
        stage.deployment(package, folder / package.replace("/", "-")) as site,
    ):
        site.pgjobs |= pgjobs
        site.environment |= environment
        site.environment["SHOP_PROVIDER_URL"] = f"http://{LOOPBACK}:{api_port}"
        site.environment["SHOP_SMTP_PORT"] = str(smtp_port)
        day = BadDay(stage, site, provider)
        script(day)
        return day.harm()
