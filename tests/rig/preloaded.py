"""Imported by the fork server, so that no worker has to."""

from __future__ import annotations

import django
from django.core.management import load_command_class

django.setup()
load_command_class("django_pgjobs", "pgjobs_worker")
