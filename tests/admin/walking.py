"""Find the admin's forms by following its links, and post them as a browser does."""

from __future__ import annotations

import re
from collections import deque
from contextlib import contextmanager
from typing import NamedTuple
from urllib.parse import urljoin

from bs4 import BeautifulSoup
from django.contrib.messages import get_messages
from django.db import transaction

from tests.night import ADMIN


class Form(NamedTuple):
    """A form as it was opened: its page, its target, and the values that it would post."""

    page: str
    action: str
    values: dict[str, list[str]]
    html: BeautifulSoup

    @property
    def kind(self):
        """What all forms of one kind share."""
        hidden = self.html.select("[type=hidden]:not([name^=shown-])")
        names = sorted({field["name"] for field in hidden})
        return kind_of(self.action), *names, *self.values.get("action", ())

    def post(self, client, **changes):
        return client.post(self.action, self.values | changes)


def kind_of(link):
    return re.sub(r"[^/]+/change/|\d+", "*", link.partition("?")[0])


def read_forms(response):
    """Return the forms of a page that are sent with POST."""
    page = response.wsgi_request.get_full_path()
    return [
        Form(page, urljoin(page, form.get("action", "")), _read_values(form), form)
        for form in BeautifulSoup(response.text, "html.parser").select("#pgjobs form[method=post]")
    ]


def open_form(client, page, index=0):
    return read_forms(client.get(page, follow=True))[index]


def _read_values(form):
    values = {}
    for field in form.select("input[name]:not([type=submit]), textarea, select"):
        if field.name == "textarea":
            value = field.text.removeprefix("\n").replace("\n", "\r\n")
        elif field.name == "select":
            value = (field.select_one("[selected]") or field.option).get("value", "")
        elif field.get("type") not in {"checkbox", "radio"}:
            value = field.get("value", "")
        elif field.has_attr("checked"):
            value = field.get("value", "on")
        else:
            continue
        values.setdefault(field["name"], []).append(value)
    return values


def find_forms(client, pages):
    """Return a form of each kind on these pages, and on those that they lead to."""
    queue = deque(pages)
    followed = {kind_of(page) for page in pages}
    forms = {}
    while queue:
        response = client.get(queue.popleft(), follow=True)
        if response.status_code != 200 or response.streaming:
            continue
        for form in read_forms(response):
            forms.setdefault(form.kind, form)
        for link in re.findall(rf'href="({ADMIN}[^"#]*)', response.text):
            if kind_of(link) not in followed:
                followed.add(kind_of(link))
                queue.append(link.replace("&amp;", "&"))
    return list(forms.values())


def result_of(client, response):
    """Return where a post leads and what it says. The browser then forgets the messages."""
    client.cookies.pop("messages", None)
    said = [(message.level, message.message) for message in get_messages(response.wsgi_request)]
    return response.status_code, response.get("Location"), said


@contextmanager
def rolled_back():
    with transaction.atomic():
        yield
        transaction.set_rollback(True)
