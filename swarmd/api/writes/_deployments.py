"""Completes and checks a service's update that comes from a stack's files.

A user may have changed settings by hand since the files were last deployed.  Such an update keeps
these settings where it can, and warns of those that it drops.
"""

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from swarmd.api.message import Request
from swarmd.errors import InvalidArgumentError
from swarmd.model.deployment.project import is_compose
from swarmd.model.routing.route_guards import describe_openings
from swarmd.model.routing.routes import with_traefik
from swarmd.model.service import Service
from swarmd.model.settings import describe_kept_settings
from swarmd.model.spec import ServiceSpec
from swarmd.model.storage.homes import describe_lost_copies
from swarmd.model.storage.volumes import SHARED_HOME
from swarmd.stacks.kept_protection import drop_passed_settings
from swarmd.stacks.manual_settings import find_kept_settings, list_manual_settings
from swarmd.store.view import View


def is_deployment(request: Request) -> bool:
    """Return whether the request says that its update comes from a stack's files.

    Clients of version 0.4 say so only for services with routes.
    """
    given_flags = request.query.keys() & {"keepSettings", "keepGuards"}
    return any(request.flag(name) for name in given_flags)


class ServiceDeployment:
    """An update of one service from a stack's files.  `sent` is the spec that they describe."""

    def __init__(self, view: View, service: Service, sent: ServiceSpec) -> None:
        self.sent = sent
        self._cluster = view.cluster
        self._stored = view.spec(service)
        self._without_passed_settings = drop_passed_settings(view, self._stored, sent)
        self._kept_settings = find_kept_settings(view, service, with_traefik(sent, view.cluster))
        manual = list_manual_settings(view, service)
        self._dropped_labels = [
            label for label in manual if label not in {**sent.labels, **self._kept_settings}
        ]
        self._spec = (
            replace(sent, labels={**sent.labels, **self._kept_settings})
            if self._kept_settings
            else sent
        )

    def complete(self, check: Callable[[ServiceSpec, ServiceSpec], None]) -> ServiceSpec:
        """Return the sent spec together with the settings that were made by hand.

        `check` is called with the new and the stored spec, and raises if the new one is invalid.
        """
        try:
            check(self._spec, self._stored)
        except InvalidArgumentError as error:
            if not self._kept_settings:
                raise
            # If the spec is invalid without the kept settings too, raise that error instead.
            check(self.sent, self._stored)
            raise InvalidArgumentError(f"{error}. {self._describe_kept()}") from error
        return self._spec

    def describe_kept(self) -> Iterator[str]:
        """Warn of settings that the files lack.  The plan of `swarmd up` lists the kept ones itself."""
        if self._kept_settings and not is_compose(self.sent):
            yield self._describe_kept()
        yield from self._describe_dropped()

    def _describe_dropped(self) -> Iterator[str]:
        """Warn that manually set labels are removed, because the service has no route left."""
        if labels := ", ".join(self._dropped_labels):
            yield (
                f"{self.sent.name} has no route left, so it loses {labels}, set by hand: set that "
                "again when it gets a route"
            )

    def _describe_kept(self) -> str:
        return describe_kept_settings(self.sent.name, self._kept_settings)

    def list_risks(self) -> list[str]:
        """Return the warnings that make an unattended deployment wait for a person."""
        old = self._stored
        new = with_traefik(self._spec, self._cluster)
        return [
            *self._describe_changed_copies(new),
            *describe_openings(old, new),  # routes and ports that more clients can reach
            *self._describe_dropped(),
        ]

    def _describe_changed_copies(self, new: ServiceSpec) -> Iterator[str]:
        """Warn of the copies that end, and of those that pass to the owner of another home."""
        lost = list(describe_lost_copies(self._without_passed_settings, new))
        yield from lost
        if lost != list(describe_lost_copies(self._stored, new)):
            owner = self.sent.labels[SHARED_HOME]
            yield f"{new.name} joins the home of {owner}, which makes its copies from now on"
