"""Handlers that use one shared client until their timeout, and write down what they saw.

Each library has a function that sets it up, and returns a call that says if its result is right.
"""

from __future__ import annotations

import os
import sys
from functools import cache
from importlib import import_module
from importlib.util import find_spec
from io import BytesIO
from itertools import count
from pathlib import Path

from django import forms
from django.core.files.uploadedfile import SimpleUploadedFile

from django_pgjobs import job
from django_pgjobs.exceptions import JobTimeout

TIMEOUT = 0.3
POOLS = ["threads", "processes"]


def with_boto3(url, folder):
    import boto3
    from botocore.config import Config

    os.environ.update(
        AWS_EC2_METADATA_DISABLED="true",
        AWS_CONFIG_FILE=os.devnull,
        AWS_SHARED_CREDENTIALS_FILE=os.devnull,
    )
    session = boto3.Session("key", "secret", region_name="us-east-1")
    config = Config(proxies={}, retries={"mode": "standard"})
    mail = session.client("sesv2", endpoint_url=url, config=config)
    content = {"Raw": {"Data": b"Hello"}}
    return lambda token: bool(mail.send_email(FromEmailAddress=token, Content=content))


def with_httpx(url, folder):
    import httpx

    client = httpx.Client(trust_env=False, timeout=60)
    return lambda token: client.post(url, content=token).text == token


def with_requests(url, folder):
    import requests

    session = requests.Session()
    session.trust_env = False
    return lambda token: session.post(url, data=token, timeout=60).text == token


def with_form(url, folder):
    from PIL import Image

    class PhotoForm(forms.Form):
        photo = forms.ImageField()

    photo = BytesIO()
    Image.effect_noise((600, 600), 50).save(photo, "PNG")
    data = photo.getvalue()
    return lambda token: PhotoForm({}, {"photo": SimpleUploadedFile("a.png", data)}).is_valid()


def with_jinja(url, folder):
    from jinja2 import Template

    template = Template("{% for row in rows %}{% if row is sequence %}x{% endif %}{% endfor %}")
    return lambda token: template.render(rows=[[]] * 200) == "x" * 200


def with_first_import(url, folder):
    installed = Path(folder) / "site-packages"
    installed.mkdir(exist_ok=True)
    sys.path.append(str(installed))

    def import_new_package(token):
        package = installed / token
        package.mkdir(exist_ok=True)
        (package / "errors.py").write_text("class Error(Exception): ...")
        source = "import time\nfrom .errors import Error\ntime.sleep(0.05)"
        (package / "__init__.py").write_text(source)
        sys.path_importer_cache.pop(str(installed), None)
        try:
            return bool(import_module(token))
        finally:
            # After an interrupted import, the next one lacks the modules that were finished.
            if not hasattr(import_module(token), "errors"):
                note(folder, token.partition("_")[0], "a broken package")

    return import_new_package


#: By the module that each needs.
LIBRARIES = {
    "boto3": with_boto3,
    "httpx": with_httpx,
    "requests": with_requests,
    "PIL": with_form,
    "jinja2": with_jinja,
    "importlib": with_first_import,
}
INSTALLED = [name for name in LIBRARIES if find_spec(name)]


@cache
def client_of(library, url, folder):
    return LIBRARIES[library](url, folder)


def note(folder, name, text):
    with (Path(folder) / name).open("a") as file:
        print(text, file=file)


def use_until_timeout(*, library, url, folder, name):
    try:
        note(folder, name, "started")
        for number in count():
            if not client_of(library, url, folder)(f"{name}_{number}"):
                note(folder, name, "a wrong result")
    except JobTimeout:
        note(folder, name, "JobTimeout")
        raise


def use_all(context, *, url, folder):
    for library in INSTALLED:
        assert client_of(library, url, folder)(f"next{context.id}_{library}"), library


def declare(function, pool, **options):
    name = f"{pool}.{function.__name__}"
    return job(name=name, pool=pool, queue=pool, max_attempts=1, **options)(function)


TIMED = {pool: declare(use_until_timeout, pool, timeout=TIMEOUT) for pool in POOLS}
NEXT_JOBS = {pool: declare(use_all, pool) for pool in POOLS}
