"""Identity: who may join, what a certificate says, who may call what, when to renew.

    tokens      join tokens: a fingerprint of the root and a secret (pure)
    locks       the unlock key: its format, and when it changes (pure)
    issue       from a join or renewal to the facts of a certificate, or a refusal (pure)
    rotate      the steps of a root rotation (pure)
    authorize   which roles may call which methods (pure)
    former      removed and demoted nodes whose certificates are still valid (pure)
    renew       when a certificate is to be renewed (pure); `node.certificate_renewal` does it
    cfssl       requests to an external CA, and its responses (pure)
    own_root    validates a user's root certificate (pure)
    api_certificates  those of the remote API's servers and clients
    sites       certificates for the hosts of routes
    crypto      the Crypto port: keys, certificates, encryption

The CA's key is stored only in the encrypted replicated state.
"""
