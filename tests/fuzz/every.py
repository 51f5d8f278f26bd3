"""All decoders of bytes from outside."""

from tests.fuzz import between_nodes, from_people, from_servers, languages

DECODERS = (
    *between_nodes.DECODERS,
    *from_people.DECODERS,
    *from_servers.DECODERS,
    *languages.DECODERS,
)
