"""The credentials of backups stay readable in each encoding in which 0.6.0 has stored them."""

import pytest

from swarmd.migrations.backup_secret import recode_as_utf8
from swarmd.model.storage.credentials import read_credentials


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_secret_that_windows_has_written_gives_the_same_password(encoding):
    stored = "\ufeffRESTIC_PASSWORD=a long pässword of many words\r\n".encode(encoding)
    credentials = read_credentials(recode_as_utf8(stored), "secret s")
    assert credentials == {"RESTIC_PASSWORD": "a long pässword of many words"}
