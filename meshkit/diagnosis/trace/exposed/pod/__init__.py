"""Send a request with headers from a proxy's pod."""
