"""The providers of dns-lexicon that can harm records other than the challenge's own.  Pure.

`tests/unit/routes/test_dns_hazards.py` lists the remaining providers.
"""

#: These providers parse the whole zone and write it back, which loses what they do not understand.
REWRITES_ZONE = {
    "joker": "can change the zone's other TXT records",
    "localzone": "loses the comments and directives of the zone's file",
    "namecheap": "can lose mail settings, SRV records and dynamic addresses",
    "online": "can lose records that it does not convert",
    "valuedomain": "loses MX records, and all others with a space in their value",
}
#: At these providers, a name has one TXT value at a time.  At DuckDNS, all names of a domain share
#: that value.
SINGLE_VALUE = frozenset({"duckdns", "flexibleengine", "zonomi"})
#: Adding a value twice, or removing one that is gone, destroys the name's other values.
NOT_REPEATABLE = frozenset(
    {"constellix", "flexibleengine", "gehirn", "rackspace", "yandexcloud", "zonomi"}
)


def explain_refusal(provider: str, domain: str) -> str:
    """Return why swarmd never calls this provider and what to do, or "" if the provider is safe."""
    if provider not in REWRITES_ZONE:
        return ""
    return (
        f"the DNS provider {provider} rewrites the whole zone, and {REWRITES_ZONE[provider]}: "
        "lead each name's _acme-challenge by a CNAME record to a zone at another provider, and "
        f"write --acme-dns {domain}=cname --acme-dns ZONE=PROVIDER with your other zones"
    )


def locate_value(provider: str, name: str) -> str:
    """Return where the provider keeps a name's TXT value.

    Challenges with the same result share their values.
    """
    if provider == "duckdns":
        last_labels = name.split(".")[-3:]  # DOMAIN.duckdns.org
        return ".".join(last_labels)
    return name
