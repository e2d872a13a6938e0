"""Remove secrets from texts. This package imports nothing else of meshkit, so that errors can use it."""
