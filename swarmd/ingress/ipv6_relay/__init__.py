"""A process that forwards IPv6 clients of published ports to the mesh, which is IPv4.

The listening sockets are handed from one holder to the next without being closed, so no client is
refused while the relay is replaced.  The holder is either a relay process or the daemon.

rules        the nftables and ip6tables rules that redirect IPv6 clients to the relay (pure)
loop         maintains the rules and keeps the relay running
on_demand    holds the relay's sockets in the daemon, while no client needs the process
main         the entry point of the relay process
_sockets     passes the sockets from one process to the next
connections  relays the TCP connections and UDP datagrams
"""
