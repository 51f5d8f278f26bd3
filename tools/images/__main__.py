"""Makes the images that are not in the cache, and prints their sizes."""

from tools.images import bases

for make in (bases.python, bases.postgres):
    size_bytes = sum(len(layer.packed) for layer in make().layers)
    print(f"{make.__name__}: {size_bytes / 1e6:.0f} MB")
