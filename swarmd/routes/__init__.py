"""HTTP routes: the leader derives one table from the services' labels, and each node's proxy serves it.

Every node that answers routes serves the same table, and only the leader computes it.  The table
follows from the store, so a new leader arrives at the same routes.  A route whose protection
cannot be set up is *closed*: it answers 503, rather than being served unprotected.  The leader's
`feed` publishes the table, and each node's `loop` applies it to the proxy.

The table holds private keys, so the nodes fetch it with a call of its own.  The addresses of the
tasks arrive separately, in the `DataPlane`, which is the network configuration of a node.

A module marked (pure) does no I/O.

The table, which the leader computes:

    table           derives the routes from the services, and says why a route is closed (pure)
    traefik         turns Traefik's routers into routes (pure)
    secrets         reads the certificates and passwords that routes name (pure)
    auth_services   finds the service to which a forward auth sends its requests (pure)
    room            chooses the hosts to leave out of a table that is too large (pure)
    start_budget    finds the hosts and passwords that would make a proxy too slow to start (pure)
    feed            adds the certificates to the table, and gives it to the nodes
    messages        the messages between the managers and the nodes' proxy loops (pure)

On each node that answers routes:

    loop            keeps the proxy in line with the table and the data plane
    haproxy         configures and supervises HAProxy
    trust           decides which addresses count as trusted proxies (pure)
    refusals        finds the routes and certificates that the proxy refuses to load
    meter           counts the proxy's requests, and keeps the last ones that failed
    shared_reading  lets concurrent callers share one query of the proxy

Certificates by ACME:

    certificates    decides which hosts get a certificate, and when (pure)
    ordering        the leader's loop that orders and renews them
    acme            the Acme port: orders certificates, and checks that a name leads to the swarm
    acme_calls      the blocking calls of the Acme port, made with the `acme` library
    dns_settings    the domains that are proved by DNS-01, and their credentials (pure)
    dns_challenges  adds and removes the TXT records of DNS-01
    dns_zones       the DnsZones port, through which those records are changed and looked up
    dns_provider    the process that calls a DNS provider, with dns-lexicon
    dns_queries     blocking DNS queries, made with dnspython
    _dns_hazards    lists the DNS providers that can harm a zone's other records (pure)

Traffic, as the managers see it.  A *reading* is one poll of the proxies' counters:

    monitor         the leader's loop that takes readings from each node's `meter`
    windows         keeps the readings of the last ten minutes (pure)
    outages         decides which routes fail their clients (pure)
    ejection        decides which failing tasks get no requests for a while (pure)
    samples         calls the nodes' proxies, and reads their counters for canaries
    verdict         decides from those counters whether to promote or abort a canary (pure)
    releases        selects the updates to judge by their answers, and sums their traffic (pure)
    release_watch   decides whether such an update has passed or failed (pure)
    report          collects the state of the nodes' proxies, and builds the rows of `route ls`
    failures        collects the nodes' failed requests, and builds the rows of `route logs`
"""
