"""Map the names of earlier releases to today's names, so that no other code needs to know them.

The modules import only the standard library, because agents run ``documents`` and ``metrics`` in pods.
"""
