"""Child process of ``startup``: sets up a project with the apps on its command line.

Prints its CPU time after ``django.setup()`` and after the system checks, which load the URLconf
and the template libraries. It never connects to the database.
"""

from __future__ import annotations

import sys
from time import process_time

import django
from django.conf import settings

if __name__ == "__main__":
    settings.configure(
        INSTALLED_APPS=sys.argv[1:],
        DATABASES={"default": {"ENGINE": "django.db.backends.postgresql"}},
        ROOT_URLCONF=__name__,
        TEMPLATES=[{"BACKEND": "django.template.backends.django.DjangoTemplates"}],
    )
    django.setup()
    print(process_time())

    from django.core.checks import run_checks
    from django.urls import path

    urlpatterns = []
    if "django.contrib.admin" in settings.INSTALLED_APPS:
        from django.contrib import admin

        urlpatterns.append(path("admin/", admin.site.urls))
    run_checks(databases=[])
    print(process_time())
