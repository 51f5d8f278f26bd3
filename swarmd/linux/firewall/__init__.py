"""Tables of nftables, and the ways to change them.

ruleset       tables of nftables as values, and their differences (pure)
table_writer  changes such tables without losing a packet
nftables      runs transactions through libnftables
nft_batch     encodes a change of backends without that library (pure)
nft_sockets   sockets to nftables in each network namespace
"""
