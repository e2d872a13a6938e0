"""Test connections and requests from a proxy's pod."""
