"""Builds a stack's images on the client's machine, and ships them to the swarm without a registry.

    steps      the entry point: check, build, ship
    recipes    a service's `build` → the arguments of `docker build`
    platforms  which architecture to build for
    docker     runs the client's `docker`
    archives   an image's content, and the archive of its missing layers

`swarmd.images` is the other end.
"""

from swarmd.deploy.ship.steps import build_and_ship

__all__ = ["build_and_ship"]
