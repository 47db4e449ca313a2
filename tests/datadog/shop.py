"""Jobs, and a view that enqueues them."""

from __future__ import annotations

from django.db import connection
from django.http import HttpResponse
from django.test import Client, override_settings
from django.urls import path

from django_pgjobs import job

ACCOUNT = "de89-canary".upper()


@job(name="receipt")
def receipt():
    """Return its own query, as the server has it."""
    with connection.cursor() as cursor:
        cursor.execute("SELECT current_query()")
        return cursor.fetchone()[0]


@job(name="notify")
async def notify():
    pass


@job(name="render", pool="processes")
def render():
    pass


@job(name="remind")
def remind(context):
    context.sleep("pause", 1)


@job(name="refuse", max_attempts=1)
def refuse():
    raise ValueError("The card has expired.")


@job(name="pay", encrypt=True, max_attempts=1)
def pay(account):
    raise ValueError(f"{account} is closed.")


def checkout(request):
    for one in (receipt, notify, render, remind, refuse):
        one.enqueue()
    pay.enqueue(ACCOUNT)
    return HttpResponse()


urlpatterns = [path("checkout/", checkout)]


def visit():
    with override_settings(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["testserver"], MIDDLEWARE=[]):
        assert Client().post("/checkout/").status_code == 200
