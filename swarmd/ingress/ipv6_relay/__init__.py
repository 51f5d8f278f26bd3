"""A process that forwards IPv6 clients of published ports to the mesh, which is IPv4.

rules        redirect these clients to the relay (pure)
loop         maintains the rules and keeps the relay running
on_demand    holds the relay's sockets in the daemon, while no client needs the process
main         the process
_sockets     passes the sockets from one process to the next
connections  its connections and datagrams
"""
