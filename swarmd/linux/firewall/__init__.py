"""Tables of nftables, and the ways to change them.

The invariant is that changing a table loses no packet.  `ruleset` computes a difference that
deletes nothing which is still wanted, and `table_writer` applies it as one transaction.  Only a
table that the kernel refuses to change is replaced whole.  The other modules make such a
transaction cheap.

ruleset       tables of nftables as values, and their differences (pure)
table_writer  changes such tables without losing a packet
nftables      runs transactions through libnftables
nft_batch     encodes a change of backends without that library (pure)
nft_sockets   sockets to nftables in each network namespace
"""
