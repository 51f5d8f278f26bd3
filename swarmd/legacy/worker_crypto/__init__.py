"""What a worker needs of the Crypto port, done by the OpenSSL that Python has loaded for TLS.

Version 0.4.0 offered this as `ca.worker`.  All daemons use `ca.crypto` now.

    deferred      the port: chooses between these modules and `ca.crypto`
    certificates  requests a certificate, and reads those of the swarm's built-in CA
    cipher        AES-256-GCM
    libcrypto     the C functions
"""
