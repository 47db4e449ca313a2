"""The confirmation page that resumes a paused limit, for all jobs or for one tenant or key.

An operator pauses a limit by overriding its ``concurrency`` or its ``per_period`` with 0. Resuming
removes those zeros.
"""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ...conf import get_shards
from ...exceptions import OperationError
from ...models import Limit
from ...operations.access.actors import Actor
from ...operations.actions.limit_keys import override_key
from ...operations.actions.limits import CHANGE_LIMIT, COLUMNS, override_limit
from ...shards import ask_each
from ...utils.translation import gettext as _
from ..common.base import ExtraPagesAdmin
from ..common.links import overview_url
from ..confirmations.base import Confirmation
from .limit_overrides import check_key, find_limit, read_override, warn_if_paused
from .limit_pages import read_key_label


class PausedLimit(NamedTuple):
    """A limit, and one of its stored keys. The key is empty for all jobs."""

    limit: Limit
    key: str

    def read_zero_options(self) -> list[str]:
        """Return the names of the options that are overridden with 0 on the current shard."""
        if self.key:
            numbers = read_override(self.limit, self.key)
        else:
            row = Limit.objects.filter(pk=self.limit.pk).first()
            numbers = {option: getattr(row, column, None) for option, column in COLUMNS.items()}
        return [option for option, number in numbers.items() if number == 0]

    def resume(self, actor: Actor, reason: str) -> bool:
        """Remove the zeros on the current shard, and return whether there were any."""
        # Setting an option to None removes its override.
        removals: dict[str, Any] = dict.fromkeys(self.read_zero_options())
        if not removals:
            return False
        if self.key:
            override_key(actor, self.limit.name, self.key, reason, **removals)
        else:
            override_limit(actor, self.limit.name, reason, **removals)
        return True


class _Resume(Confirmation[PausedLimit]):
    """Removes only the overrides of 0. Another override may be what a customer's plan allows."""

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        limit = find_limit(page, request)
        if not page.has_change_permission(request, limit):
            raise PermissionDenied
        key = request.GET.get("key", "")
        check_key(key)
        return self.confirm(page, request, PausedLimit(limit, key))

    def describe(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: PausedLimit
    ) -> dict[str, Any]:
        limit, key = subject
        if key:
            title = _("Resume limit %(name)s for %(key)s?")
            effect = _("This removes the override of 0. Any other override stays.")
        else:
            title = _("Resume limit %(name)s?")
            effect = _("This removes the override of 0. Paused tenants and keys stay paused.")
        return {
            "title": title % {"name": limit.name, "key": read_key_label(request, key)},
            "paragraphs": [effect],
            "button": _("Resume"),
            "back": overview_url(request),
        }

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: PausedLimit, form: forms.Form
    ) -> HttpResponse | None:
        limit, key = subject
        reason = form.cleaned_data["reason"]
        try:
            # A shard that was down during an earlier attempt has zeros that the others don't.
            answers = ask_each(lambda: subject.resume(request.user, reason), get_shards())
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        lifted = any(answers.values())
        if not warn_if_paused(page, request, limit, key):
            text = _("The jobs were resumed.") if lifted else _("The jobs were not paused.")
            page.message_user(request, text, messages.SUCCESS if lifted else messages.INFO)
        return HttpResponseRedirect(overview_url(request))


RESUME: Final[_Resume] = _Resume(permission=CHANGE_LIMIT)
