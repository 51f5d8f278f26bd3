"""Compares the images of a tag by the manifests that a service's nodes would pull.

A tag's digest usually names an *index*, which lists one manifest for each platform.  Comparing
digests is not enough, because the index gets a new digest with each architecture's build, and with
each attestation.  A service's `Following` record (`state`) caches a hash of the manifests for each
digest and architecture.  This module does no I/O.
"""

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarmd.dispatcher.scheduler.constraints import matches, untolerated
from swarmd.dispatcher.scheduler.stateful import label_of
from swarmd.engine.archive import digest_of, list_platforms, pinned_digest, platform_of
from swarmd.model.node import Availability, Node
from swarmd.model.service import Following, Service
from swarmd.model.settings import is_sticky
from swarmd.ports.registries import Manifest
from swarmd.store.homes import homes_of
from swarmd.store.view import View

_HASH_DIGITS = 32

#: a digest → the manifests that a registry lists under it
Indexes = Mapping[str, Sequence[Manifest]]


def list_nodes(view: View, service: Service) -> list[Node]:
    """Return the nodes on which the service can run, now or when they are back."""
    spec = view.scaled_spec(service)
    if is_sticky(view.bound_spec(service).labels) and spec.slots:
        slots = range(1, spec.slots + 1)
        homes = [homes_of(view, label_of(view, service, slot)) for slot in slots]
        if all(homes):
            return list({node.id: node for nodes in homes for node in nodes}.values())
    return [
        node
        for node in view.nodes().values()
        if node.spec.availability is not Availability.DRAIN
        and matches(spec.constraints, node)
        and not untolerated(node.spec.labels, spec.labels)
    ]


def _list_architectures(view: View, service: Service) -> list[str]:
    descriptions = filter(None, (node.description for node in list_nodes(view, service)))
    return sorted({description.platform.architecture for description in descriptions})


def list_unread(view: View, service: Service, latest: str) -> list[str]:
    """Return the digests whose manifests have to be fetched before `latest` can be judged."""
    state = service.following
    needed = set(_list_architectures(view, service))
    if state is None:
        return []
    digests = map(pinned_digest, (latest, view.current(service).image_digest, *state.rejected))
    return [
        digest
        for digest in digests
        if digest and not needed.issubset(state.manifests.get(digest, ()))
    ]


def add_manifests(
    view: View, service: Service, state: Following, latest: str, indexes: Indexes
) -> Following:
    """Store what the service needs of the indexes, because a registry may delete untagged ones."""
    needed = _list_architectures(view, service)
    added = {
        digest: {name: _hash_manifests(indexes[digest], name) for name in needed}
        for digest in list_unread(view, service, latest)
        if digest in indexes
    }
    return replace(state, manifests={**state.manifests, **added})


def drop_unused(state: Following, latest: str) -> Following:
    """Forget the manifests of images that are not the latest, deployed or rejected."""
    used = {latest, *state.deployed, *state.rejected}
    return replace(
        state,
        manifests={digest: hashes for digest, hashes in state.manifests.items() if digest in used},
    )


def _hash_manifests(index: Sequence[Manifest], architecture: str) -> str:
    """Hash an index's manifests for one architecture, or return "" if it has none.

    There may be several for one platform, and the engine chooses among them.
    """
    for platform in list_platforms(architecture):
        if digests := {entry.digest for entry in index if entry.platform in (platform, "")}:
            return digest_of(" ".join(sorted(digests)).encode())[-_HASH_DIGITS:]
    return ""


class Comparison:
    """Compares digests for one service.

    A digest whose manifests are unknown equals only itself.
    """

    def __init__(self, view: View, service: Service, state: Following) -> None:
        self._state = state
        self._current = view.current(service).image_digest
        supported = state.manifests.get(self._current, {})
        # Ignore the architectures for which the current image is known to have no manifest.
        self._architectures = [
            architecture
            for architecture in _list_architectures(view, service)
            if supported.get(architecture) != ""
        ]

    def is_same(self, first: str, second: str) -> bool:
        """Whether each of the service's nodes gets the same image from both digests."""
        pairs = [
            (self._identify_image(first, name), self._identify_image(second, name))
            for name in self._architectures
        ]
        if not pairs:
            return first == second
        return all(ours == theirs for ours, theirs in pairs)

    def is_among(self, digest: str, others: Sequence[str]) -> bool:
        """Whether the digest is the same image as one of the others."""
        return any(self.is_same(digest, other) for other in others)

    def explain_obstacle(self, digest: str) -> str:
        """Return why some of the service's nodes must not get this image, or "" if all may."""
        for name in self._architectures:
            image = self._identify_image(digest, name)
            platform = platform_of(name)
            if not image:
                return f"the tag has no image for {platform} now: wait until it has one"
            rejected = {self._identify_image(old, name) for old in self._state.rejected}
            if image in rejected - {self._identify_image(self._current, name)}:
                return f"the tag's image for {platform} was taken back: wait for the next one"
        return ""

    def _identify_image(self, digest: str, architecture: str) -> str:
        """Return the hash of the image's manifests, "" if it has none, or the digest if unknown."""
        return self._state.manifests.get(digest, {}).get(architecture, digest)
