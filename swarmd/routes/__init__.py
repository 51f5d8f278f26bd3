"""HTTP routes: the leader derives one table from the services' labels, and each node's proxy serves it.

Every node that answers routes serves the same table, and only the leader computes it.  The table
follows from the store, so a new leader arrives at the same routes.  A route whose protection
cannot be set up is closed rather than served without it.  The leader's `feed` publishes the table,
and each node's `loop` applies it to the proxy.

The table holds private keys, so the nodes fetch it with a call of its own.  The addresses of the
tasks arrive separately, with the data plane.

table    what the routes are, and why one is closed (pure)
room     which hosts are left out of a table that is too large (pure)
start_budget  which hosts and passwords would make a proxy too slow to start (pure)
auth_services  finds the service that a forward auth asks (pure)
trust    which addresses a node takes for trusted proxies (pure)
traefik  turns Traefik's routers into routes (pure)
secrets  reads the certificates and passwords that routes name (pure)
certificates  which hosts get one by ACME, and when (pure)
ordering the leader's loop that orders those certificates
dns_settings    the domains that are proved by DNS-01, and their credentials (pure)
_dns_hazards    the providers that can harm other records (pure)
dns_challenges  adds and removes their TXT records
samples  the leader reads what the proxies have counted for each task
verdict  judges a canary by those figures (pure)
meter    a node's record of what its clients got, and its last failed requests
shared_reading  lets the calls of `route ls` and `route logs` share their readings
monitor  the leader's loop that reads those records
windows  sums those records over the last minutes (pure)
outages  which routes fail their clients (pure)
ejection which tasks get no requests for a while (pure)
failures the rows of `route logs`
releases which updates are judged by their answers, and each version's figures (pure)
release_watch  judges such an update (pure)
feed     the leader issues certificates, and gives the table to the nodes
messages what the managers and those nodes tell each other (pure)
loop     a node's loop: it keeps the proxy in line with the table and the data plane
refusals finds the routes and certificates that its proxy refuses
report   what the nodes say of their proxies, and the rows of `route ls`
haproxy  configures and supervises HAProxy
acme     the Acme port: orders certificates, and checks where a name leads
acme_calls  that port's blocking calls, made with the `acme` library
dns_provider  the process that calls a DNS provider, with dns-lexicon
dns_queries  blocking DNS queries, made with dnspython
dns_zones  the DnsZones port, for the challenge DNS-01
"""
