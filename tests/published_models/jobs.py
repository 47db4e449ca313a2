"""One job for each model of the published packages. It returns a hash of what it has received."""

from __future__ import annotations

from hashlib import sha256
from importlib import import_module

import pydantic

from django_pgjobs import job
from tests.arguments.states import describe

MODULES = ("anthropic.types", "openapi_pydantic.v3.v3_0", "openapi_pydantic.v3.v3_1")


def digest(value):
    return sha256(repr(describe(value)).encode()).hexdigest()


def declare(model):
    def receive(value):
        return digest(value)

    receive.__annotations__ = {"value": model}
    return job(name=f"{model.__module__}.{model.__name__}", large_payload=True)(receive)


def find_models():
    for module in map(import_module, MODULES):
        for name in dir(module):
            member = getattr(module, name)
            if isinstance(member, type) and issubclass(member, pydantic.BaseModel):
                yield member


JOBS = {model: declare(model) for model in dict.fromkeys(find_models())}
