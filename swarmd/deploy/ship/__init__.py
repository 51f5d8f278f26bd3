"""Builds a stack's images on the client's machine, and ships them to the swarm without a registry.

An image's name in the swarm is derived from its content, so a build that changes nothing restarts
nothing.  No image is shipped unless all builds succeed, and only the layers that the manager lacks
are sent.

    steps      the entry point: check, build, ship
    recipes    a service's `build` → the arguments of `docker build`
    known_layers  which layers the manager has
    platforms  which architecture to build for
    docker     runs the client's `docker`
    tags       the temporary tags of builds
    archives   an image's content, and the archive of its missing layers
    _streaming  streams that archive from `docker save`, without a temporary file
    push       gets single layers out of the client's engine
    receiver   the registry on the loopback to which the engine pushes them
    copies     spare copies of an image, made once its tasks have started

`swarmd.images` receives the images in the daemon.
"""

from swarmd.deploy.ship.steps import build_and_ship

__all__ = ["build_and_ship"]
