"""Decides which services get a tag's new image together, and what prevents that.

A service *follows* its image's tag if it is to be updated whenever the tag points to a new digest.
A *release* is the update of all services of a stack that follow the same tag, in one write.  So a
job that they depend on, such as a migration, runs first, as in any deployment.  This module does no
I/O.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarmd.api.writes import service as decide_service
from swarmd.errors import PreconditionError
from swarmd.manager.following.checks import expand_tag
from swarmd.manager.following.manifests import Comparison
from swarmd.model.deployment.project import short_name
from swarmd.model.deployment.rollout import PULL_POLICY, PullPolicy
from swarmd.model.names import NAMESPACE_LABEL, tag_of
from swarmd.model.scheduling.dependencies import Condition, dependencies
from swarmd.model.scheduling.schedule import is_scheduled
from swarmd.model.service import Following, Service
from swarmd.model.settings import FOLLOW_IMAGE, is_one_off, updates_image, value
from swarmd.model.storage.unnamed_volumes import list_lost_paths
from swarmd.model.storage.volumes import Spec
from swarmd.ports import Timestamp
from swarmd.store.entry import Change
from swarmd.store.view import View


class PullResult(NamedTuple):
    """What a service's nodes have reported about its new image."""

    #: why the image must not be deployed
    problem: str = ""
    #: for a project's service, the paths that the new image declares with `VOLUME`
    volumes: tuple[str, ...] = ()
    #: the same paths of the current image
    former_volumes: tuple[str, ...] = ()


def decide_image(view: View, service: Service, now: Timestamp) -> Sequence[Change]:
    """Return the changes that `service update --image` would write for the latest image."""
    spec = view.spec(service)
    state = service.following
    assert state is not None
    assert spec.task_template.container_spec is not None, "it has a tag"
    container = replace(spec.task_template.container_spec, image=f"{state.tag}@{state.latest}")
    spec = replace(spec, task_template=replace(spec.task_template, container_spec=container))
    return decide_service.update(service.id, view.index, spec, "", auth_from="spec")(view, now)


class Release:
    """The update of a service to the latest image of its tag.

    Attributes:
        members: that service and those that are updated with it, sorted by name.
    """

    def __init__(self, view: View, service: Service, state: Following) -> None:
        self._view = view
        self._digest = state.latest
        self.stack = view.spec(service).labels.get(NAMESPACE_LABEL, "")
        others = self._list_others(service, expand_tag(state.tag))
        #: The names of the jobs that must complete before a service that follows the tag starts.
        self._migrations = {
            name.lower()
            for dependent in (service, *others)
            for name, condition in dependencies(view.spec(dependent)).items()
            if dependent.following and condition is Condition.COMPLETED
        }
        members = [service]
        for other in others:
            comparison = Comparison(view, other, other.following or state)
            has_image = comparison.is_same(view.current(other).image_digest, state.latest)
            if not has_image and (other.following or other.name.lower() in self._migrations):
                members.append(other)
        self.members = sorted(members, key=lambda member: member.name)

    def _list_others(self, service: Service, tag: str) -> list[Service]:
        if not self.stack or is_one_off(self._view.spec(service).labels):
            return []
        others = []
        for other in self._view.services_in(self.stack):
            if other.id == service.id:
                continue
            spec = self._view.spec(other)
            if not is_one_off(spec.labels) and expand_tag(tag_of(spec.image)) == tag:
                others.append(other)
        return others

    def check(self) -> None:
        """Raise PreconditionError if a member cannot be updated, however long the others wait."""
        for member in self.members:
            if reason := self._explain_refusal(member) or self._explain_doubt(member):
                raise PreconditionError(reason)

    def _explain_refusal(self, member: Service) -> str:
        name = member.name
        spec = self._view.spec(member)
        status = member.update_status
        if not updates_image(spec.labels):
            return f"{name} takes no new image by itself: give it the same {FOLLOW_IMAGE} settings"
        if member.is_stopped:
            return f"{name} was stopped: start it"
        is_harmless = is_scheduled(spec.labels) or name.lower() in self._migrations
        if spec.runs_to_completion and not is_harmless:
            return f"an update would run {name} again, so deploy its image yourself"
        if value(spec.labels, PULL_POLICY) == PullPolicy.NEVER:
            return f"the pull policy of {name} is never"
        if status and status.shown_state.is_paused:
            return f"an earlier update of {name} is paused"
        return ""

    def _explain_doubt(self, member: Service) -> str:
        state = member.following
        if state and self._digest in state.rejected:
            return f"{member.name} was taken back from that image"
        if state is None or state.latest != self._digest:
            return ""
        if state.is_held:
            return f"{member.name} may have been taken back from it before a restore or recovery"
        return Comparison(self._view, member, state).explain_obstacle(self._digest)

    def describe_straggler(self) -> str:
        """Describe a member whose own check has not made this update due yet, or return ""."""
        for member in self.members:
            state = member.following
            if state and state.problem:
                return f"{member.name} could not check the tag: {state.problem}"
            if not (state and state.pending_since and state.latest == self._digest):
                return f"{member.name} was not due: give all of them the same schedule"
        return ""

    def check_pulls(self, results: Mapping[str, PullResult]) -> None:
        """Raise PreconditionError unless each member has the image, and would keep its data.

        A new volume cannot be named here.  That needs the project's files and the nodes' volumes,
        which only `up` has.
        """
        view = self._view
        specs = dict[str, Spec]()
        declared = {other.name: results[other.id].volumes for other in self.members}
        for member in self.members:
            name = member.name
            result = results[member.id]
            if result.problem:
                raise PreconditionError(result.problem)
            if not result.volumes:
                continue
            services = view.services_in(self.stack)
            specs = specs or {
                service.name: msgspec.to_builtins(view.spec(service)) for service in services
            }
            if paths := list_lost_paths(name, specs, declared, result.former_volumes):
                names = " ".join(short_name(view.spec(other)) for other in self.members)
                raise PreconditionError(
                    f"each new task of {name} would start empty at the image's VOLUME "
                    f"{', '.join(paths)}: run `swarmd up --pull always --no-deps {names}` in the "
                    "project's folder"
                )
