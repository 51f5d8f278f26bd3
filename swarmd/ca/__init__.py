"""The identity of nodes: who may join, what a certificate says, and who may call what.

The invariant is that a node acts only in the role that the cluster's records give it.  A join token
grants the first certificate (`tokens`, `issue`), and each renewal takes the role from the node's
record.  Certificates cannot be revoked, so the records list removed and demoted nodes until their
certificates expire (`former`), and `authorize` checks every call against these lists.

    tokens      join tokens: a fingerprint of the root and a secret (pure)
    locks       the unlock key: its format, and when it changes (pure)
    issue       decides what a joining or renewing node's certificate says, or refuses (pure)
    rotate      the steps of a root rotation (pure)
    authorize   which roles may call which methods (pure)
    former      removed and demoted nodes whose certificates are still valid (pure)
    renew       when a certificate is to be renewed (pure); `node.certificate_renewal` does it
    cfssl       requests to an external CA, and its responses (pure)
    own_root    validates a user's root certificate (pure)
    api_certificates  the certificates of the remote API's servers and clients
    sites       certificates for the hosts of routes
    crypto      the Crypto port: keys, certificates, encryption

The CA's key is stored only in the encrypted replicated state.
"""
