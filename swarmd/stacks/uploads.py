"""Finds the uploads of `swarmd up` that nothing needs any more.  This module does no I/O.

An *upload* is a config or secret that holds a local file which a service mounts.  A deleted
config's data stays in the stack's revisions, so a rollback can create the config again.  A deleted
secret's data is gone.
"""

import re
from collections.abc import Iterator

from swarmd.model.deployment.stack import StackRevision
from swarmd.model.payload import payload_references
from swarmd.stacks.content import Content, Key, members
from swarmd.store.entry import Kind
from swarmd.store.find import find_newest
from swarmd.store.stacks import content_at
from swarmd.store.view import View

#: Matches the name of an upload after the stack's name, such as `_file.nginx.conf.1a2b3c4d`.
#: `compose.project.mounts` builds these names.
_UPLOAD = re.compile(r"_file\..+\.[0-9a-f]{8}")


def is_upload(stack: str, key: Key) -> bool:
    """Whether the object is a mounted file of the project."""
    kind, name = key
    return kind in (Kind.CONFIG, Kind.SECRET) and bool(_UPLOAD.fullmatch(name.removeprefix(stack)))


def find_mounted(content: Content) -> set[Key]:
    """The secrets and configs that the services of a revision use."""
    specs = (member.service.spec for member in content.values() if member.service)
    return {
        (reference.kind, reference.name)
        for spec in specs
        for reference in payload_references(spec.task_template.container_spec)
    }


def find_unneeded(view: View, revision: StackRevision) -> Iterator[Key]:
    """Yield the uploads that no kept spec uses, nor a revision that a rollback may restore."""
    stack = revision.stack
    previous = revision.number - 1
    needed: set[Key] = set()
    for number in {previous, revision.atomic.to if revision.atomic else previous}:
        needed |= find_mounted(content_at(view, stack, number))
    for key in sorted(members(view, stack).keys() - needed):
        kind, name = key
        payload = find_newest(view, Kind(kind), name) if is_upload(stack, key) else None
        if payload and not any(map(view.users, view.revisions(payload))):
            yield key
