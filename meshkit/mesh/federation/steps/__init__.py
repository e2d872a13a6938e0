"""Implement the steps of ``federate``.

``plan`` returns the necessary changes without making them. ``act`` makes the changes and can run repeatedly.
"""
