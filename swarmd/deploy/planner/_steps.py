"""The steps of a project's deployment, as data that can be printed, compared and encoded.

A step refers to large or secret data only by name.  The sources of builds, the files of folders and
the specs stay with the plan.  No step has a login, a secret's data, or a digest of that data.

A *slot* is one replica of a service, and its *home* is the node that has its volumes.  A *folder*
is a mounted directory of the project, and its *store* holds the uploaded versions of its files.
"""

from collections.abc import Mapping

import msgspec

from swarmd.compose import api
from swarmd.model.deployment.rollout import PullPolicy


class _Step(msgspec.Struct, frozen=True, tag=True, tag_field="step"):
    """The base of all steps.  An encoded step has its class's name in the field `step`."""


class CreateOverlay(_Step, frozen=True, kw_only=True):
    """Create the overlay network that extends a shared bridge network to the swarm.

    The overlay belongs to no stack, so it stays when this stack is removed.
    """

    name: str
    request: Mapping[str, object]


class AwaitOverlay(_Step, frozen=True, kw_only=True):
    """Wait until one of these containers of Docker Compose has joined the overlay."""

    name: str
    containers: frozenset[str]


class ReleaseCopies(_Step, frozen=True, kw_only=True):
    """Tell the leader that Compose's data on this node is current, and the swarm's is old."""

    node_id: str
    request: Mapping[str, object]


class BuildImages(_Step, frozen=True, kw_only=True):
    """Build the images of these services, and ship them."""

    services: tuple[str, ...]


class PullImage(_Step, frozen=True, kw_only=True):
    """Bring a service's image to the nodes that meet the constraints."""

    service: str
    #: the image's reference as the files have it
    tag: str
    image: str
    policy: PullPolicy
    constraints: tuple[str, ...]


class AdoptVolume(_Step, frozen=True, kw_only=True):
    """Give a name to the anonymous volume of a task."""

    task_id: str
    volume: str
    name: str
    #: see `Adoption`
    is_set_aside: bool
    #: how messages name the volume
    subject: str


class SendFolder(_Step, frozen=True, kw_only=True):
    """Upload a version of a mounted folder into its store."""

    volume: str
    #: empty to import the whole folder into its new volume
    version: str
    slot: str
    #: empty if the leader is to choose by the constraints
    node_id: str
    constraints: tuple[str, ...]


class AwaitMigration(_Step, frozen=True, kw_only=True):
    """Let a running task of this service end, if the deployment would replace it."""

    service: str


class SetHome(_Step, frozen=True, kw_only=True):
    """Make a node the only home of a slot."""

    service: str
    slot: int
    node_id: str
    hostname: str
    #: the nodes that are the slot's home now
    former_ids: tuple[str, ...]
    #: The slot's volumes.  The plan is outdated if the node's copy of one has since been marked old.
    volumes: tuple[str, ...]


class WriteSpecs(_Step, frozen=True, kw_only=True):
    """Create or update the services, and their networks, secrets and configs."""

    services: tuple[str, ...]
    #: a hash of all these specs, without the data of secrets
    digest: str
    #: `Options` explains this field and the following ones
    prune: bool
    lookups: Mapping[str, str]
    restarted: frozenset[str]


class UpdateStores(_Step, frozen=True, kw_only=True):
    """Give the new versions of folders to a deployed service that this deployment leaves out.

    Otherwise the service's next task would restore the former versions.
    """

    service: str
    #: by the store's name
    mounts: Mapping[str, api.Mount]


class StartServer(_Step, frozen=True, kw_only=True):
    """Start a stopped server.  This follows the updates, so that no old version starts."""

    service_id: str


type Write = SetHome | WriteSpecs | UpdateStores | StartServer


class CommitWrites(_Step, frozen=True, kw_only=True):
    """Make these writes as one revision."""

    writes: tuple[Write, ...]
    #: the parameters of the deployment header; `Commit` explains this field and the next
    terms: tuple[str, ...]
    premises: Mapping[str, str] | None
    #: the node whose containers of Docker Compose hand their data over first; else empty
    take_over_from: str


class CheckArrival(_Step, frozen=True, kw_only=True):
    """Check that a folder's volume has all files of its new version."""

    volume: str
    version: str
    #: empty until the folder is sent, if it has no home yet
    node_id: str


# These two are plain unions, because `isinstance` takes no `type` alias.
#: The steps that come first.  When they are done, the images are on their nodes.
Preparation = CreateOverlay | AwaitOverlay | ReleaseCopies | BuildImages | PullImage
#: The steps that depend on the images' volumes.  They are planned again once the images are there.
Change = AdoptVolume | SendFolder | AwaitMigration | CommitWrites | CheckArrival
type Step = Preparation | Change
