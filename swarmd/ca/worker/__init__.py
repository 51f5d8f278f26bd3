"""What a worker needs of the Crypto port, done by the OpenSSL that Python has loaded for TLS.

The package `cryptography` brings a second OpenSSL, which would be a sixth of a worker's memory.

    deferred      the port: chooses between these modules and `ca.crypto`
    certificates  requests a certificate, and reads those of the swarm's built-in CA
    cipher        AES-256-GCM
    libcrypto     the C functions
"""
