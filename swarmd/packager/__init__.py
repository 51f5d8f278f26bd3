"""Builds swarmd's package, which holds Python, the libraries and restic.

It only unpacks archives whose hashes are locked, and runs nothing that is made for the hosts.  So
one machine builds for both architectures, without root, a compiler or an emulator.

build      the .deb and the archive, and the cache of the .deb
sources    this command's own code, the files of `packaging`, and the locks
downloads  fetches the locked archives of Python and restic into a cache
runtime    fills the folder that hosts have as /usr/lib/swarmd
elf        drops the symbols of programs and libraries
layout     all files of an installation: that folder, the units, the manual page
deb        writes and reads Debian's format
"""
