"""The metadata of every cluster object."""

import msgspec

from swarmd.model.base import Record
from swarmd.model.ids import PROPOSED, Version
from swarmd.ports import Timestamp


class Meta(Record, frozen=True, kw_only=True, gc=False):
    """Versions and times of one object, set when an entry of the Raft log changes it."""

    #: index of the entry that last wrote any part of the object
    version: Version = PROPOSED
    #: index of the entry that last wrote its spec; a client whose version is older than this has
    #: missed a change of the spec
    spec_version: Version = PROPOSED
    created_at: Timestamp = 0
    updated_at: Timestamp = 0

    def written(self, version: Version, now: Timestamp, *, spec: bool) -> Meta:
        """Return the metadata after a write at index `version`.

        `spec` says whether the write changed the spec.
        """
        return msgspec.structs.replace(
            self,
            version=version,
            spec_version=version if spec else self.spec_version,
            created_at=self.created_at or now,
            updated_at=now,
        )
