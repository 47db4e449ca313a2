"""Confirmation of an act on one row: a page that says what comes of it, and takes the reason."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from django import forms
from django.contrib import messages
from django.core.exceptions import PermissionDenied
from django.http import Http404, HttpRequest, HttpResponse, HttpResponseRedirect
from django.utils.translation import gettext_lazy

from ...administration.actors import may
from ...exceptions import OperationError, PermissionRequired
from ..common.links import address_of


class ReasonForm(forms.Form):
    """The reason of an act."""

    reason = forms.CharField(
        label=gettext_lazy("Reason, for the log"),
        required=False,
        max_length=1_000,
        widget=forms.TextInput(attrs={"size": 60}),
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Asked:
    """Confirmation page for one row.

    Attributes:
        title: the question.
        sentences: what comes of it, each a paragraph.
        button: the act in two or three words.
        is_dangerous: its button is red.
    """

    title: str
    sentences: Sequence[str]
    button: str
    is_dangerous: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Question:
    """The page that asks before one kind of act. Its address names the row: ``?id=…``.

    Attributes:
        name: of the page.
        permission: that the act needs.
        describe: returns what to ask about a row.
        act: called with the user, the row and the reason; returns a sentence about the result.
    """

    name: str
    permission: str
    describe: Callable[[Any], Asked]
    act: Callable[[Any, Any, str], str]

    @property
    def page(self) -> tuple[str, Any, str | None, Callable[..., HttpResponse]]:
        """The page as ``LinkedAdmin`` wants it."""
        return self.name, None, self.permission, self.show

    def show(self, page: Any, request: HttpRequest) -> HttpResponse:
        """Ask, or do it for a POST request and go back to the list.

        Args:
            page: the admin of the rows.
            request: its address names the row.

        Raises:
            PermissionDenied: the user may not see the rows, or not act on them.
            Http404: there is no such row.
        """
        if not (page.has_view_permission(request) and may(request.user, self.permission)):
            raise PermissionDenied
        row = page.get_object(request, request.GET.get("id", ""))
        if row is None:
            raise Http404
        form = ReasonForm(request.POST if request.method == "POST" else None)
        back = address_of(request, page.opts.model_name)
        if form.is_valid():
            self._do(page, request, row, form.cleaned_data["reason"])
            return HttpResponseRedirect(back)
        asked = self.describe(row)
        response: HttpResponse = page.render(
            request, "pgjobs/question.html", title=asked.title, asked=asked, form=form, back=back
        )
        return response

    def _do(self, page: Any, request: HttpRequest, row: Any, reason: str) -> None:
        try:
            sentence = self.act(request.user, row, reason)
        except PermissionRequired:
            raise
        except OperationError as error:
            page.message_user(request, str(error), messages.WARNING)
        else:
            page.message_user(request, sentence, messages.SUCCESS)
