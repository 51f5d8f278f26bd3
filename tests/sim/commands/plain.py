"""A stack of the `docker` command before any protection.  Its file has no label of swarmd.

The database keeps its files in a named volume, in its image's `VOLUME` or in a folder of the host.
This module also runs with the code of 0.6.0, which loses rows in all three.
"""

from swarmd.model.settings import is_sticky
from tests.sim.commands import docker
from tests.sim.commands.disasters import WarnedUser
from tests.sim.commands.judge import DATA, DATABASE, FILES, READER
from tests.sim.commands.user import SETTLE_S

_DATA_PATH = "/var/lib/postgresql/data"
_DATA_FOLDER = "/srv/blog/data"
_VOLUMES = {"db": DATA, "web": FILES}
_JOB_S = 10
#: A move that has failed is tried again after a minute.
_RETRY_S = 70
#: In this time a deployment takes effect, with any move that is still under way.
_DEPLOY_S = 30


class PlainUser(WarnedUser):
    #: where the database has its files: "volume", "image" or "folder"
    _store = "volume"
    _order = ""
    #: the host to which a constraint holds the database
    _pinned_host = ""
    #: how a further service mounts the files of `web`: "ro" or "rw"
    _sharing = "nothing"

    def __init__(self, *args, **options) -> None:
        super().__init__(*args, **options)
        self._replicas = {"db": 1, "web": 1}

    def begin_unprotected(self, store: str) -> None:
        """Every host has the folder, since a task is rejected where it is missing."""
        self._store = store
        self.judge.has_unnamed_data = store != "volume"
        self._world.registry.volumes[DATABASE] = (_DATA_PATH,)
        for host in self._world.machines:
            host.engine.directories[_DATA_FOLDER] = ()
        self.begin(is_plain=True)
        # A node reports a task's first write to a folder or an image's volume only after a moment.
        self._terminal.wait_until(lambda: any(self.judge.list_writers(DATA)))
        self._terminal.wait(SETTLE_S)

    def _describe_project(self) -> dict:
        project = super()._describe_project()
        services = project["services"]
        database = services[self._name]
        if self._store != "volume":
            database["volumes"] = (
                [f"{_DATA_FOLDER}:{_DATA_PATH}"] if self._store == "folder" else []
            )
        if self._pinned_host:
            pin = f"node.hostname=={self._pinned_host}"
            database["deploy"]["placement"] = {"constraints": [pin]}
        for role, service in (("db", database), ("web", services["web"])):
            if self._order:
                service["deploy"]["update_config"] = {"order": self._order}
            if self._replicas[role] != 1:
                service["deploy"]["replicas"] = self._replicas[role]
        if self._sharing != "nothing":
            services["web_gallery"] = {
                "image": services["web"]["image"],
                "volumes": [f"files:/files:{self._sharing}"],
            }
        return project

    # ---- edits of the file

    def do_order(self, order: str) -> None:
        self._order = order
        self.do_edit()

    def do_pin(self, which: str) -> None:
        self._pinned_host = "" if which == "nowhere" else self._find_host(which).name
        self._deploy()

    def do_replicas(self, service: str, count: str) -> None:
        self._replicas[service] = int(count)
        self.judge.allows_spares |= self._replicas["db"] > 1
        self._deploy()

    def do_share(self, mode: str) -> None:
        self._sharing = mode
        self._deploy()

    def do_rename(self, how: str) -> None:
        """`beside` leaves the former service running.

        Several replicas beside it would be a new cluster, with a volume on each node.  Only its
        service's name leads to an image's `VOLUME`, so that database keeps its name.
        """
        if self._store == "image":
            self.do_edit()
        elif how == "beside":
            self._name = "pg" if self._name == "db" else "db"
            self._replicas["db"] = min(self._replicas["db"], 1)
            self.do_docker("add")
        else:
            super().do_rename(how)

    def do_job(self, service: str) -> None:
        """A job reads the service's data.  It cannot name an image's `VOLUME`."""
        sources = {"volume": DATA, "folder": _DATA_FOLDER}
        source = sources.get(self._store, FILES) if service == "db" else FILES
        self._log(f"$ docker service create --mode replicated-job, with {source}")
        self._terminal.turn_to(self._manager)
        job_id = docker.create_job(READER, "web:1", source)
        self._terminal.wait(_JOB_S)
        docker.remove_service(job_id)

    def do_clear_folders(self) -> None:
        """A spare's files keep the database from moving to its host, until the user takes them away."""
        for host in self._world.machines:
            files = host.engine.directories.get(_DATA_FOLDER)
            if files and not any(file.startswith("row ") for file in files):
                host.engine.directories[_DATA_FOLDER] = ()
        self._terminal.wait(_RETRY_S)

    # ---- the end

    def restore_stack(self) -> None:
        """With all hosts back, the first file brings both services back, without any advice."""
        if self._dead:
            self.take("revive")
            self.take("wait 20")
        self._order = self._pinned_host = ""
        self._sharing = "nothing"
        self._replicas = {"db": 1, "web": 1}
        self.take("docker deploy")

        def serves() -> bool:
            has_writers = all(any(self.judge.list_writers(volume)) for volume in (DATA, FILES))
            is_moving = bool(self._manager.daemon.view().open_operations())
            return has_writers and not (is_moving or self.judge.has_spare())

        if not self._loop.run_until_complete(self._world.until(serves, _DEPLOY_S)):
            self.type("status")
            self.judge.failures.append("the plain stack does not serve")
        self.judge.allows_spares = False

    def protect_plain_stack(self) -> None:
        self.restore_stack()
        self._tried = frozenset()  # the same trouble may need other advice from now on
        self.do_protect("blog")
        if self._unprotected:
            self.judge.failures.append("the plain stack gets no protection")

    def do_protect(self, *flags: str) -> None:
        super().do_protect(*flags)
        if not self._unprotected:
            return
        view = self._manager.daemon.view()
        for service, volume in _VOLUMES.items():
            name = self._name_service(service)
            if self._is_protected(name) and is_sticky(view.spec(view.service_named(name)).labels):
                self._unprotected.discard(volume)
                self._allow_failovers()
