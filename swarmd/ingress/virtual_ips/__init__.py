"""Virtual addresses of services, translated in the network namespace of each client container.

shared_rules  the rules for a set of networks (pure)
rules         a container's tables: those rules, and its own (pure)
installed     what a container has of these tables, and what a change needs (pure)
loop          reconciles the containers' tables
stale_flows   deletes UDP flows that began before a virtual address, or outlast its backends
counters      counts an autoscaled service's traffic in the containers
ipv6_nat      detects a kernel without IPv6 NAT
"""
