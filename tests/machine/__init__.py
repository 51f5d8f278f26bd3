"""The package on a booted machine: `make booted`."""
