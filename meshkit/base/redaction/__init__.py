"""Make texts safe to show. This package imports nothing else of meshkit, so that errors can use it."""
