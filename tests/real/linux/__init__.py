"""Adapters of `swarmd.linux` that need root, `ip` or `nft`, but no engine."""
