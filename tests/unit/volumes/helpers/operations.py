"""The helpers of `test_operations` that other tests use too."""

from swarmd.model import settings

MINUTELY = {settings.BACKUP: "* * * * *"}
