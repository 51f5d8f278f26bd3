"""Drops the byte order mark that versions up to 0.6.0 have stored with a project's env files.

The client does this when it receives the files, because their leader may still run 0.6.0.  A Compose
file keeps its mark, which is valid YAML.
"""

from msgspec.structs import replace

from swarmd.model.deployment.files import StackFile


def drop_byte_order_marks(file: StackFile) -> StackFile:
    """Return the file, with env files whose texts begin with their first line."""
    if file.inputs is None:
        return file
    env_files = {name: text.removeprefix("\ufeff") for name, text in file.inputs.env_files.items()}
    return replace(file, inputs=replace(file.inputs, env_files=env_files))
