"""The flow of every confirmation page: a GET describes the action, and a valid POST performs it.

The *subject* is what the action applies to, such as a job or a queue. A request goes through these
methods of ``Confirmation``:

1. ``view`` checks the permissions.
2. ``respond`` finds the subject.
3. ``confirm`` calls ``perform`` for a valid form, and otherwise renders what ``describe`` returns.

The subclasses are ``RowConfirmation`` and ``SettingConfirmation`` below, ``BulkConfirmation`` and
``JobAction``. All render ``pgjobs/confirm.html`` or extend it.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect, QueryDict

from ...exceptions import OperationError, PermissionRequired
from ...operations.access.actors import User, has_permission
from ...operations.access.tenants import tenant_scope
from ...shards import on_shard
from ...utils.translation import gettext as _
from ..common.base import ExtraPagesAdmin, reason_field
from ..common.fields import TenantField
from ..common.links import admin_url, overview_url
from ..common.markup import format_local_time
from ..common.tenancy import label_tenants

if TYPE_CHECKING:
    from django.utils.functional import _StrOrPromise

T = TypeVar("T")


class ReasonForm(forms.Form):
    """Asks for an optional reason."""

    reason = reason_field(required=False)


@dataclass(frozen=True, kw_only=True)
class Confirmation(ABC, Generic[T]):
    """The confirmation page of one action on a subject of type ``T``.

    Attributes:
        label: the text of links to the page.
        is_dangerous: whether the submit button is red.
    """

    permission: str
    label: _StrOrPromise | None = None
    form: type[forms.Form] = ReasonForm
    template: str = "pgjobs/confirm.html"
    is_dangerous: bool = False

    def view(self, page: ExtraPagesAdmin, request: HttpRequest, **url_args: Any) -> HttpResponse:
        """Check the user's permissions, then handle the request."""
        if not (self.may_view(page, request) and self.is_allowed(request)):
            raise PermissionDenied
        return self.respond(page, request, **url_args)

    def may_view(self, page: ExtraPagesAdmin, request: HttpRequest) -> bool:
        """Return whether the user may view this kind of subject."""
        return page.has_view_permission(request)

    def is_allowed(self, request: HttpRequest) -> bool:
        """Return whether the user may perform the action."""
        return has_permission(request.user, self.permission)

    def make_form(self, subject: T, data: QueryDict | None) -> forms.Form:
        """Return the form, bound to ``data`` for a POST request."""
        return self.form(data)

    def confirm(self, page: ExtraPagesAdmin, request: HttpRequest, subject: T) -> HttpResponse:
        """Perform the action if a valid form was posted; otherwise show the form."""
        form = self.make_form(subject, request.POST if request.method == "POST" else None)
        for field in form.fields.values():
            if isinstance(field, TenantField):
                field.among = tenant_scope(request.user)
        if form.is_valid() and (response := self.perform(page, request, subject, form)):
            return response
        context = {"back": self.back(request, subject)} | self.describe(page, request, subject)
        return page.render(
            request, self.template, form=form, is_dangerous=self.is_dangerous, **context
        )

    def back(self, request: HttpRequest, subject: T) -> str:
        """Return the URL of the page to return to, unless ``describe`` does."""
        return overview_url(request)

    @abstractmethod
    def respond(
        self, page: ExtraPagesAdmin, request: HttpRequest, *args: Any, **kwargs: Any
    ) -> HttpResponse:
        """Find the subject that the request names, and pass it to ``confirm()``."""

    @abstractmethod
    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, subject: T) -> dict[str, Any]:
        """Return the template context: at least ``title`` and ``button``."""

    @abstractmethod
    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: T, form: forms.Form
    ) -> HttpResponse | None:
        """Perform the action and return a redirect, or None to show the form again."""


class Prompt(NamedTuple):
    """The texts of the confirmation page for one row."""

    title: str
    paragraphs: Sequence[str]
    button: str


class SettingConfirmation(Confirmation[T]):
    """Confirms a change to a queue, a job name or a tenant, and makes it on all shards."""

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, subject: T, form: forms.Form
    ) -> HttpResponse | None:
        try:
            with on_shard(None):
                is_done, text = self.run(request, subject, form.cleaned_data)
        except OperationError as error:
            form.add_error(None, str(error))
            return None
        page.message_user(request, text, messages.SUCCESS if is_done else messages.WARNING)
        return HttpResponseRedirect(self.back(request, subject))

    @abstractmethod
    def run(self, request: HttpRequest, subject: T, data: dict[str, Any]) -> tuple[bool, str]:
        """Run the operation. Return whether it did what was asked, and a message."""


def describe_pause(pause: Any, *, is_refused: bool = False) -> str:
    """Say how long the pause that exists lasts, or nothing if there is none."""
    if pause is None:
        return ""
    text = _("It is already paused until it is resumed.")
    if end := pause.paused_until:
        text = _("It is already paused until %(time)s.") % {"time": format_local_time(end)}
    return _("Nothing was changed.") + f" {text}" if is_refused else text


@dataclass(frozen=True, kw_only=True)
class RowConfirmation(Confirmation[T]):
    """Confirms an action on the row that ``?id=`` names, and performs it on all shards.

    Attributes:
        prompt: returns the texts for a row.
        run: takes the user, the row and the reason, and returns a success message.
    """

    prompt: Callable[[T], Prompt]
    run: Callable[[User, T, str], str]

    def respond(self, page: ExtraPagesAdmin, request: HttpRequest) -> HttpResponse:
        key = request.GET.get("id", "")
        row = page.get_object(request, key)
        if row is None:
            return page.redirect_from_missing(request, key)
        return self.confirm(page, request, row)

    def describe(self, page: ExtraPagesAdmin, request: HttpRequest, row: T) -> dict[str, Any]:
        prompt = self.prompt(row)
        back = admin_url(request, page.opts.model_name)
        return prompt._asdict() | {"title": label_tenants(request, prompt.title), "back": back}

    def perform(
        self, page: ExtraPagesAdmin, request: HttpRequest, row: T, form: forms.Form
    ) -> HttpResponse:
        try:
            with on_shard(None):
                message = self.run(request.user, row, form.cleaned_data["reason"])
        except PermissionRequired:
            raise
        except OperationError as error:
            page.message_user(request, str(error), messages.WARNING)
        else:
            page.message_user(request, label_tenants(request, message), messages.SUCCESS)
        return HttpResponseRedirect(admin_url(request, page.opts.model_name))
