"""A form acts once, however often it is posted.

Every form of a page gets a random token. A post *repeats* another if it has the same token, user,
URL and values. The first records itself before it acts, and adds the path of its redirect
afterward. A repeat waits for that, and follows it. No message or query string is stored, because
those may quote the form's values. A refused post removes its record, and a post
without a token, such as a script's, has none.

The record doesn't share the action's transaction, because an action may have several, on several
shards. So if the server dies in between, a repeat can only say that the result is unknown.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from functools import wraps
from hashlib import sha256
from time import monotonic, sleep
from typing import Any, Final
from urllib.parse import urlsplit

from django.contrib import admin, messages
from django.contrib.messages.storage.base import Message
from django.db import Error, IntegrityError
from django.db.models import QuerySet
from django.db.models.functions import Now
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect

from ...conf import get_settings, get_shards
from ...exceptions import ShardUnavailable
from ...models.internal import FormPost
from ...operations.access.audit import collect_entries
from ...utils.translation import gettext as _
from .links import overview_url
from .nonces import TOKEN_FIELD
from .shards import View, ask_first_available

_KEPT_FOR: Final = timedelta(days=1)

#: How long a repeat waits for the first post's result, and how many seconds between two looks.
_PATIENCE: Final = timedelta(seconds=20)
_POLL_INTERVAL: Final = 0.1


def act_once(page: admin.ModelAdmin[Any], view: View) -> View:
    """Wrap a view so that a repeated post doesn't reach it."""

    @wraps(view)
    def guarded(request: HttpRequest, *args: Any, **kwargs: Any) -> HttpResponse:
        if TOKEN_FIELD in request.POST and page.admin_site.has_permission(request):
            return _post_once(request, lambda: view(request, *args, **kwargs))
        return view(request, *args, **kwargs)

    return guarded


def _post_once(request: HttpRequest, act: Callable[[], HttpResponse]) -> HttpResponse:
    posted = [request.user.pk, request.get_full_path(), sorted(request.POST.lists())]
    digest = sha256(json.dumps(posted, default=str).encode()).hexdigest()
    # Some views refuse a field that they don't know.
    values = request.POST.copy()
    del values[TOKEN_FIELD]
    request.POST = values  # type: ignore[assignment]
    aliases = dict.fromkeys([get_settings().database, *get_shards()])
    deadline = monotonic() + _PATIENCE.total_seconds()
    while True:
        try:
            post, is_first = ask_first_available(lambda: _record(digest), aliases)
        except IntegrityError:
            # Another request has made the record, and has removed it again.
            post = FormPost()
            is_first = False
        if is_first:
            record = FormPost.objects.using(post._state.db).filter(pk=digest)
            return _act(request, act, record)
        if post.redirect_path or post.result:
            text = _("This form was already submitted. The audit log shows what it did.")
            messages.info(request, text)
            return HttpResponseRedirect(post.redirect_path or overview_url(request))
        if monotonic() > deadline:
            text = _(
                "This form was already submitted, but its result is not known yet. Check the "
                "audit log before you fill it in again."
            )
            messages.warning(request, text)
            return HttpResponseRedirect(overview_url(request))
        sleep(_POLL_INTERVAL)


def _record(digest: str) -> tuple[FormPost, bool]:
    FormPost.objects.filter(posted_at__lt=Now() - _KEPT_FOR).delete()
    return FormPost.objects.get_or_create(digest=digest, defaults={"posted_at": Now()})


def _act(
    request: HttpRequest, act: Callable[[], HttpResponse], record: QuerySet[FormPost]
) -> HttpResponse:
    """Run the view, and store where it leads unless it has refused the post."""
    earlier_count = len(_peek_at_messages(request))
    with collect_entries() as audit_entries:
        try:
            response = act()
        except Exception as error:
            # The user is asked to repeat what a shard has missed.
            if isinstance(error, ShardUnavailable) or not audit_entries:
                with suppress(Error):
                    record.delete()
            raise
    said = _peek_at_messages(request)[earlier_count:]
    # A project's own action may write no audit log entry, so its answer counts too.
    only_complains = said and all(message.level >= messages.WARNING for message in said)
    if audit_entries or (response.has_header("Location") and not only_complains):
        record.update(redirect_path=urlsplit(response.get("Location", "")).path or request.path)
    else:
        record.delete()
    return response


def _peek_at_messages(request: HttpRequest) -> list[Message]:
    """Return the messages that the next page will show."""
    storage: Any = messages.get_messages(request)
    was_used = storage.used
    waiting: list[Message] = list(storage)
    storage.used = was_used
    for message in waiting:
        # Django resolves a lazy text only in a message that hasn't been read.
        message.message = str(message.message)
    return waiting
