"""A client that asks a backup file instead of a daemon, for `swarmd whatif --backup`."""

import asyncio
import json
import os
from collections.abc import Mapping
from pathlib import Path

from swarmd.api.extensions.offline import Offline
from swarmd.api.message import Request
from swarmd.ca.crypto import X509Crypto
from swarmd.cli.commands.backup import read_backup
from swarmd.client.http import ApiError, Client, Response
from swarmd.client.planned import JsonResponse, PlannedClient
from swarmd.defaults import ERROR_CODE_HEADER
from swarmd.engine.version import NEWEST_API
from swarmd.errors import InvalidArgumentError, WireError
from swarmd.store.apply import restore
from swarmd.wire.backup import State
from swarmd.wire.packed import unpack


class _OfflineClient(Client):
    """Sends requests to handlers in this process."""

    _api: Offline

    def call(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
        body: object = None,
    ) -> Response:
        """As `Client.call`."""
        del headers  # only registries need them
        request = Request(
            method=method,
            target=path,
            version=NEWEST_API,
            query=query or {},
            headers={"content-type": "application/json"},
            body=b"" if body is None else json.dumps(body).encode(),
        )
        response = asyncio.run(self._api.answer(request))
        assert isinstance(response.body, bytes), path
        decoded = json.loads(response.body)
        if response.status >= 400:
            error = ApiError(
                response.status, decoded["message"], response.headers[ERROR_CODE_HEADER]
            )
            # Name the backup file in the message, since no daemon was involved.
            error.args = (f"{self.host}: {error.message}",)
            raise error
        return JsonResponse({"Status": response.status, "Body": decoded})


class BackupClient(PlannedClient, _OfflineClient):
    """Plans writes against the state in a backup.  Raises InvalidArgumentError for a bad file."""

    def __init__(self, file: str, passphrase_file: str) -> None:
        super().__init__(file)
        try:
            packed_state = read_backup(Path(file), passphrase_file)
            view = restore(unpack(packed_state, State).slices)
        except WireError as error:
            raise InvalidArgumentError(f"{file}: this backup cannot be read: {error}") from error
        self._api = Offline(view, X509Crypto(), os.urandom)
