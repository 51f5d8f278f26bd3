"""A process that forwards IPv6 clients of published ports to the mesh, which is IPv4.

rules        redirect these clients to the relay (pure)
loop         maintains the rules and keeps the relay running
main         the process
connections  its connections and datagrams
"""
