"""Decides which images a limited caller may pull with the swarm's registry logins.  Pure.

A node uses a login for any spec that names an image in the login's scope, whoever wrote the spec.
So a caller with limited rights may write such a spec only with an explicit permission, the grant
`image=REPOSITORY`.  For the same reason, a login cannot be added while it would serve a stored spec
whose deployer lacks that grant.
"""

import re

from swarmd.api.access.grants import covers
from swarmd.api.access.ownership import stack_of
from swarmd.dispatcher.swarm_logins import PUBLIC, is_in_scope, login_of, repository_of
from swarmd.errors import ConflictError
from swarmd.lib.advice import NextStep
from swarmd.model.deployment.project import is_compose
from swarmd.model.grant_advice import advise_granting
from swarmd.model.login import Login
from swarmd.model.names import STACK_IMAGE_LABEL, familiar_image, registry_of
from swarmd.model.user import Rights, UserRole
from swarmd.store.view import View
lazy from swarmd.dispatcher.control.logins import login_for

_MAX_ADVISED_CALLERS = 12


def may_be_id(image: str) -> bool:
    """Whether an engine may read the reference as an image id.  One hex digit can be enough."""
    return re.fullmatch("(sha256:)?[0-9a-f]+", image) is not None


def is_alias(image: str) -> bool:
    """Whether the reference names two registries, as `docker.io/r.example/app` does.

    For that reference, the classic image store runs `r.example/app`.
    """
    return registry_of(familiar_image(image)) != registry_of(image)


def image_grant(view: View, image: str) -> str:
    """Return the grant that an image needs, or an empty string if it needs none."""
    return _grant(image) if login_of(view, image) else ""


def _grant(image: str) -> str:
    repository = repository_of(image)
    return "" if repository.startswith(PUBLIC) else f"image={repository}"


def usable_login(view: View, rights: Rights, image: str) -> Login | None:
    """The login with which a caller may look an image up."""
    grant = image_grant(view, image)
    is_allowed = rights.is_root or not grant or covers(rights.grants, grant)
    return login_of(view, image) if is_allowed else None


def find_project_auth(view: View, rights: Rights, image: str) -> str:
    """Return the registry login that `swarmd up` has stored for the image's repository, or "".

    Only the projects that the caller may deploy are searched.
    """
    for service in view.services().values():
        spec = view.spec(service)
        if (
            is_compose(spec)
            and rights.may_deploy
            and (rights.is_root or rights.owns(stack_of(spec)))
        ):
            written_image = spec.labels.get(STACK_IMAGE_LABEL, "") if rights.is_root else ""
            service_images = filter(None, (spec.image, written_image))
            is_same_repository = repository_of(image) in map(repository_of, service_images)
            if is_same_repository and (auth := login_for(view, service, registry_of(image))):
                return auth
    return ""


def check_deployers(view: View, scope: str) -> None:
    """Raises ConflictError if a new login would serve a spec whose deployer lacks the grant."""
    assert view.cluster is not None
    callers = [
        *((user.name, user.rights) for user in view.cluster.users),
        *((f"{token.name}(token)", token.rights) for token in view.cluster.tokens),
    ]
    specs = (stored.spec for stored in view.all_specs() if is_in_scope(stored.spec.image, scope))
    needs = sorted({(stack_of(spec), _grant(spec.image)) for spec in specs})
    steps = []
    for name, rights in callers:
        if rights and rights.role is UserRole.DEPLOY:
            needed_grants = (grant for stack, grant in needs if grant and rights.owns(stack))
            if lacking := sorted(
                {grant for grant in needed_grants if not covers(rights.grants, grant)}
            ):
                step = advise_granting(name, lacking)
                steps.append(step._replace(purpose=f"let {name} have those images"))
    if steps:
        raise ConflictError(
            f"services of {len(steps)} limited callers would pull with a login for {scope}"
            if len(steps) > 1
            else f"services of a limited caller would pull with a login for {scope}"
        ).with_steps(
            NextStep(f"log in for a path such as {scope}/TEAM"), *steps[:_MAX_ADVISED_CALLERS]
        )
