"""Turns a config into a secret if its file is private.

A file is *private* if it is the `.env` that holds the variables which were given to the project.
Anybody who may inspect a config can read its data, which is not so for a secret.
"""

import copy
import posixpath
from collections.abc import Callable
from dataclasses import replace

from swarmd.compose.load import Loaded


def convert_private_configs(loaded: Loaded, is_private: Callable[[str], bool]) -> Loaded:
    """Turn the configs of private files into secrets, with the same targets, owners and modes."""
    configs = loaded.model["configs"].items()
    names = [name for name, entry in configs if "file" in entry and is_private(entry["file"])]
    if not names:
        return loaded
    model = copy.deepcopy(loaded.model)
    for name in names:
        if name in model["secrets"]:
            raise loaded.place("configs", name).refusal(
                "this file has the given variables and becomes a secret, but one has its name: "
                "rename either"
            )
        model["secrets"][name] = model["configs"].pop(name)
        for service in model["services"].values():
            for use in [use for use in service.get("configs", ()) if use.get("source") == name]:
                service["configs"].remove(use)
                use["target"] = posixpath.join("/", use.get("target") or name)
                service.setdefault("secrets", []).append(use)
    return replace(loaded, model=model)
