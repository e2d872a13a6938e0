"""The observer's program, which relays a fixed list of pages."""
