"""Define hops, causes and results, and select the cause of any path. The engine reads no cluster."""
