"""Imports a name by its path in version 0.2.0, as another program would."""

from pkgutil import resolve_name


def old(path):
    return resolve_name(f"swarmd.{path}")
