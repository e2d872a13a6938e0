"""Create and check the certificates, keys and other secrets of a federation."""
