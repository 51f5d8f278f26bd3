"""Adapters of `swarmd.net` that need root, `ip` or `nft`, but no engine."""
