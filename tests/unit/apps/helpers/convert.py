"""The helpers of `test_convert` that other tests use too."""

import json

from swarmd.apps.catalogue import Entry
from swarmd.apps.install import Choices, new_app

USES_VALUE = {"environment": {"VALUE": "$VALUE"}}


def make_app(toml="", service=USES_VALUE, top=None, domain="a.test", **settings):
    text = json.dumps({"services": {"web": {"image": "app", **service}}, **(top or {})}, indent=1)
    entry = Entry(name="wiki", source="/", template_text=toml, compose_text=text)
    return new_app(entry, "wiki", Choices(domain=domain, settings=settings))


def get_web(app):
    return app.project.model["services"]["web"]
